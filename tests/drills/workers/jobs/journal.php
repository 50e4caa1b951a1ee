<?php
// What the PHP programs share. `../libraries.py` describes the journal, and what a program must do.

function note(string $event, string $job = ''): void
{
    file_put_contents(getenv('JOURNAL'), "$event $job\n", FILE_APPEND);
}

// Connects again after an error, as the next request of a PHP application would.
function produce(callable $connect, callable $add): void
{
    $queue = null;
    while ($job = trim((string) fgets(STDIN))) {
        try {
            $add($queue ??= $connect(), $job);
            note('accepted', $job);
        } catch (Exception $error) {
            fwrite(STDERR, $error->getMessage() . "\n");
            note('refused', $job);
            $queue = null;
        }
    }
}

function await_start(): void
{
    note('loaded');
    while (!file_exists('start')) {
        usleep(100_000);
    }
}
