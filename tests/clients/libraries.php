<?php
// Laravel's lock and Cache::add, shared by clients of different nodes.

require 'Predis/autoload.php';
require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';

use Illuminate\Cache\RedisStore;
use Illuminate\Redis\RedisManager;

[$first, $second] = array_map(
    fn ($port) => new RedisStore(new RedisManager(null, 'predis', ['default' => ['port' => $port]])),
    explode(' ', getenv('QUORATE_PORTS')),
);
[$name, $key] = [uniqid('lock'), uniqid('key')];
[$mine, $theirs] = [$first->lock($name, 10), $second->lock($name, 10)];
$seen = [$mine->get(), $theirs->get(), $theirs->release(), $mine->release(), $theirs->get()];
$seen = [...$seen, $first->add($key, 1, 10), $second->add($key, 2, 10)];
echo $seen === [true, false, false, true, true, true, false] ? "ok Laravel\n" : 'FAILED Laravel: ' . json_encode($seen);
