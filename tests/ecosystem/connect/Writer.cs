// Appends numbers to a list with the client of an example, and goes on after errors. As in a web server, a request does
// not wait for the one before it. Each number is also published, and received by the same client.

using System;
using System.Threading;
using System.Threading.Tasks;
using StackExchange.Redis;

static class Writer
{
    const int NumbersMax = 10_000;
    const int IntervalMillis = 40;

    public static void Run(IDatabase db)
    {
        var key = Environment.GetEnvironmentVariable("KEY");
        db.Multiplexer.GetSubscriber()
            .Subscribe(RedisChannel.Literal(key), (_, number) => Console.WriteLine($"received {number}"));
        for (var number = 0; number < NumbersMax; number++)
        {
            _ = Append(db, key, number);
            Thread.Sleep(IntervalMillis);
        }
    }

    static async Task Append(IDatabase db, string key, int number)
    {
        try
        {
            await db.ListRightPushAsync(key, number);
            Console.WriteLine($"acknowledged {number}");
            await db.PublishAsync(RedisChannel.Literal(key), number);
        }
        catch (Exception error) when (error is RedisException or RedisTimeoutException or RedisCommandException)
        {
            Console.Error.WriteLine($"{number}: {error.Message}");
        }
    }
}
