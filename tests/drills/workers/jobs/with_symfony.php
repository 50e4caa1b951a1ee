<?php
// A producer for Symfony's Messenger, or with the argument `work` the loop that `messenger:consume` runs.

require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/Messenger/Bridge/Redis/autoload.php';
require __DIR__ . '/journal.php';

use Symfony\Component\Messenger\Bridge\Redis\Transport\Connection;
use Symfony\Component\Messenger\Bridge\Redis\Transport\RedisTransport;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\MessageBus;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Worker;

class Work
{
    public function __construct(public string $job)
    {
    }
}

function connect(): RedisTransport
{
    // Since Symfony 6, this option is the default.
    $options = ['delete_after_ack' => true];
    return new RedisTransport(Connection::fromDsn('redis://127.0.0.1:' . getenv('PORT') . '/messages', $options));
}

if (($argv[1] ?? '') === 'work') {
    await_start();
    $handlers = new HandlersLocator([Work::class => [fn (Work $work) => note('done', $work->job)]]);
    (new Worker(['redis' => connect()], new MessageBus([new HandleMessageMiddleware($handlers)])))->run();
} else {
    produce(connect(...), fn (RedisTransport $queue, string $job) => $queue->send(new Envelope(new Work($job))));
}
