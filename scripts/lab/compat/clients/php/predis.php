<?php
// Exercises Predis, with its default options: several keys, pipelines, transactions, scripts, iterators and Pub/Sub.
//
// Arguments: the nodes, HOST:PORT. The client uses the first, and cross-checks through the last. Exits non-zero at the first check that
// fails.

declare(strict_types=1);

require_once 'Predis/Autoloader.php';
Predis\Autoloader::register();

final class AddAll extends Predis\Command\ScriptCommand
{
    public function getKeysCount(): int
    {
        return 1;
    }

    public function getScript(): string
    {
        return "for i = 1, #ARGV do redis.call('INCRBY', KEYS[1], ARGV[i]) end return redis.call('GET', KEYS[1])";
    }
}

function equal(mixed $got, mixed $want): void
{
    if ($got !== $want) {
        fwrite(STDERR, var_export($got, true) . ', not ' . var_export($want, true) . "\n");
        exit(1);
    }
}

function ok(string $check): void
{
    echo "ok $check\n";
}

$redis = new Predis\Client("tcp://$argv[1]");
$other = new Predis\Client('tcp://' . end($argv));

$redis->mset(['predis:a' => '1', 'predis:b' => '2']);
equal($other->mget('predis:a', 'predis:b', 'predis:none'), ['1', '2', null]);
ok('keys in different slots');

equal(count($redis->pipeline(function (Predis\Pipeline\Pipeline $p): void {
    for ($i = 0; $i < 1000; $i++) {
        $p->hset('predis:h', "f$i", "v$i");
    }
})), 1000);
$found = 0;
foreach (new Predis\Collection\Iterator\HashKey($redis, 'predis:h') as $field => $value) {
    equal('v' . substr((string) $field, 1), $value);
    $found++;
}
equal($found, 1000);
ok('a pipeline, and an iterator over a hash');

$tries = 0;
$redis->transaction(['cas' => true, 'watch' => 'predis:a', 'retry' => 3], function (Predis\Transaction\MultiExec $t) use ($other, &$tries): void {
    $now = (int) $t->get('predis:a');
    if ($tries++ === 0) {
        $other->set('predis:a', '10'); // change the watched key, so that the first attempt fails
    }
    $t->multi();
    $t->set('predis:a', (string) ($now + 1));
});
equal([$tries, $redis->get('predis:a')], [2, '11']);
ok('a transaction that is tried again');

$redis->getProfile()->defineCommand('addall', AddAll::class);
equal($redis->addall('predis:sum', 1, 2, 3), '6');
equal($redis->addall('predis:sum', 4), '10');
try {
    $redis->lpush('predis:sum', ['x']);
    equal('no error', 'an error');
} catch (Predis\Response\ServerException $e) {
    equal($e->getErrorType(), 'WRONGTYPE');
}
ok('a script by its SHA1, and an error');

$loop = $redis->pubSubLoop();
$loop->subscribe('predis:c');
foreach ($loop as $message) {
    if ($message->kind === 'subscribe') {
        equal($other->publish('predis:c', 'hello'), 1);
    } elseif ($message->kind === 'message') {
        equal($message->payload, 'hello');
        $loop->unsubscribe();
    }
}
ok('a subscription');
