<?php
// Laravel's lock and Cache::add, and Symfony's locks, shared by clients of different nodes.

require 'Predis/autoload.php';
require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';
require 'Symfony/Component/Lock/autoload.php';

use Illuminate\Cache\RedisStore;
use Illuminate\Redis\RedisManager;
use Symfony\Component\Lock;

[$first, $second] = array_map(
    fn ($port) => new RedisStore(new RedisManager(null, 'predis', ['default' => ['port' => $port]])),
    explode(' ', getenv('QUORATE_PORTS')),
);
[$name, $key] = [uniqid('lock'), uniqid('key')];
[$mine, $theirs] = [$first->lock($name, 10), $second->lock($name, 10)];
$seen = [$mine->get(), $theirs->get(), $theirs->release(), $mine->release(), $theirs->get()];
$seen = [...$seen, $first->add($key, 1, 10), $second->add($key, 2, 10)];
echo $seen === [true, false, false, true, true, true, false] ? "ok Laravel\n" : 'FAILED Laravel: ' . json_encode($seen) . "\n";

[$mine, $theirs] = array_map(
    fn ($port) => (new Lock\LockFactory(new Lock\Store\RedisStore(new Predis\Client(['port' => $port]))))
        ->createLock("symfony-$name"),
    explode(' ', getenv('QUORATE_PORTS')),
);
$seen = [$mine->acquire(), $theirs->acquire(), $theirs->acquireRead()];
$mine->refresh();
$mine->release();
$seen = [...$seen, $theirs->acquireRead(), $mine->acquireRead(), $mine->acquire()];
echo $seen === [true, false, false, true, true, false] ? "ok Symfony\n" : 'FAILED Symfony: ' . json_encode($seen) . "\n";
