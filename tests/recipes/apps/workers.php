<?php
// How the applications in PHP count: in four forked processes, as PHP-FPM has them. Each
// transaction is a request, with a connection of its own.
function count_with(callable $increment): void
{
    echo "ready\n";
    $times = (int) fgets(STDIN);
    for ($worker = 0; $worker < 4; $worker++) {
        if (pcntl_fork() !== 0) {
            continue;
        }
        for ($i = 0; $i < $times; $i++) {
            try {
                $increment();
                echo "ok\n";
            } catch (PDOException $error) {
                echo "failed: {$error->getMessage()}\n";
            }
        }
        exit(0);
    }
    while (pcntl_wait($status) > 0) {
        $status === 0 or exit(1);
    }
}
