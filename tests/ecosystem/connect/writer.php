<?php
// Appends numbers to a list, or to LISTS of them in turn, with the client of an example, and goes on after errors.

require getenv('PHP_AUTOLOAD');
require 'example.php';

const NUMBERS_MAX = 10000;
const INTERVAL_MICROSECONDS = 40000;
[$key, $lists] = [getenv('KEY'), (int) getenv('LISTS')];

for ($number = 0; $number < NUMBERS_MAX; $number++) {
    try {
        $client->rpush($lists ? "$key:" . $number % $lists : $key, [$number]);
        echo "acknowledged $number\n";
    } catch (Exception $error) {
        fwrite(STDERR, get_class($error) . ": {$error->getMessage()}\n");
    }
    usleep(INTERVAL_MICROSECONDS);
}
