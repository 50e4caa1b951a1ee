<?php
// A producer for Laravel's queue, or with the argument `work` the loop that `artisan queue:work` runs.

require 'Illuminate/autoload.php';
require __DIR__ . '/journal.php';

use Illuminate\Container\Container;
use Illuminate\Contracts\Queue\Job;
use Illuminate\Events\Dispatcher;
use Illuminate\Foundation\Exceptions\Handler;
use Illuminate\Queue\Capsule\Manager;
use Illuminate\Queue\Worker;
use Illuminate\Queue\WorkerOptions;
use Illuminate\Redis\RedisManager;

class Work
{
    public function fire(Job $delivery, string $job): void
    {
        note('done', $job);
        $delivery->delete();
    }
}

class PrintingHandler extends Handler
{
    public function report(Throwable $error): void
    {
        fwrite(STDERR, $error->getMessage() . "\n");
    }
}

// The settings are those of `config/queue.php` in a new application.
function connect(): Manager
{
    $container = new Container();
    $server = ['host' => '127.0.0.1', 'port' => (int) getenv('PORT')];
    $container->instance('redis', new RedisManager($container, 'phpredis', ['default' => $server]));
    $manager = new Manager($container);
    $manager->addConnection(['driver' => 'redis', 'queue' => 'default', 'retry_after' => 90, 'block_for' => null]);
    return $manager;
}

if (($argv[1] ?? '') === 'work') {
    await_start();
    $manager = connect();
    $container = $manager->getContainer();
    $container->instance(Illuminate\Contracts\Events\Dispatcher::class, $events = new Dispatcher($container));
    $worker = new Worker($manager->getQueueManager(), $events, new PrintingHandler($container), fn () => false);
    exit($worker->daemon('default', 'default', new WorkerOptions()));
}
produce(connect(...), fn (Manager $manager, string $job) => $manager->getConnection()->push(Work::class, $job));
