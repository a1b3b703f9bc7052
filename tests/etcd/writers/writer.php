<?php

// The writer for Debian's Predis. ../test_failover.py describes its arguments, input and output.

declare(strict_types=1);

require 'Predis/Autoloader.php';

Predis\Autoloader::register();

if ($argc === 1) {
    echo 'Predis ', Predis\Client::VERSION, "\n";
    exit;
}

$timeouts = ['timeout' => 2, 'read_write_timeout' => 2];
$sentinels = array_map(fn (string $address): string => "tcp://$address", array_slice($argv, 2));
$options = ['replication' => 'sentinel', 'service' => 'mymaster', 'parameters' => $timeouts];
$client = new Predis\Client($sentinels, $options);

// Before its first write, Predis reads from a listed replica. That read fails if the node's ROLE is master.
$client->get('absent');

while (($line = fgets(STDIN)) !== false) {
    try {
        $client->set(rtrim($line), 'stored');
        echo "ok\n";
    } catch (Predis\PredisException $error) {
        fwrite(STDERR, $error->getMessage() . "\n");
        echo "failed\n";
    }
}
