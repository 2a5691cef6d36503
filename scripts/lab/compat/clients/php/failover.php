<?php
// Counts with Predis while nodes fail: see failover_libraries.go.

declare(strict_types=1);

require_once 'Predis/Autoloader.php';
Predis\Autoloader::register();

error_reporting(E_ALL & ~E_DEPRECATED); // Predis 1 predates PHP 8

[, $mode, $key] = $argv;
$seeds = array_map(fn (string $addr): string => "tcp://$addr", array_slice($argv, 3));
$options = $mode === 'sentinel' ? ['replication' => 'sentinel', 'service' => 'mymaster'] : ['cluster' => 'redis'];
$options['parameters'] = ['password' => getenv('REDIS_PASSWORD')];

while (true) {
    try {
        $client ??= new Predis\Client($seeds, $options);
        $value = $client->incr($key);
        if ($mode === 'cluster') {
            $client->get($key);
        }
        echo $value, "\n";
    } catch (Predis\PredisException $error) {
        echo json_encode($error->getMessage()), "\n";
        // A client never returns to a sentinel that has failed (SentinelReplication::getSentinelConnection), so it
        // runs out of them. The next PHP request would create a new one too.
        $client = null;
    }
    usleep(50_000);
}
