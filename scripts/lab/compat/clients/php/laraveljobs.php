<?php
// Laravel with three queues: see queues.go.

require_once 'Illuminate/Queue/autoload.php';
require_once 'Illuminate/Events/autoload.php';

use Illuminate\Container\Container;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Events\Dispatcher;
use Illuminate\Queue\Capsule\Manager;
use Illuminate\Queue\Worker;
use Illuminate\Queue\WorkerOptions;
use Illuminate\Redis\RedisManager;

[, $mode, $address] = $argv;
[$host, $port] = explode(':', $address);
$queues = ['critical', 'default', 'low'];

$app = new Container();
$redis = new RedisManager($app, 'phpredis', ['default' => ['host' => $host, 'port' => (int) $port, 'database' => 0]]);
$app->instance('redis', $redis);
$app->instance('events', new Dispatcher($app));
$manager = new Manager($app);
$manager->setAsGlobal(); // used by push and later
$manager->addConnection(['driver' => 'redis', 'connection' => 'default', 'queue' => 'default', 'retry_after' => 3]);

// Work is one job.
class Work
{
    public static RedisManager $redis;

    public function fire($job, array $data): void
    {
        $n = $data['n'];
        $first = self::$redis->hincrby('laravel:started', $n, 1) == 1;
        if ($first && $n % 7 == 0) {
            throw new RuntimeException("job $n fails on its first attempt");
        }
        usleep(5000);
        self::$redis->hincrby('laravel:done', $n, 1);
        $job->delete();
    }
}
Work::$redis = $redis;

// Silent suppresses the errors of the jobs that fail once.
class Silent implements ExceptionHandler
{
    public function report(Throwable $e) {}
    public function shouldReport(Throwable $e) { return false; }
    public function render($request, Throwable $e) { throw $e; }
    public function renderForConsole($output, Throwable $e) {}
}

if ($mode == 'enqueue') {
    for ($n = 0; $n < (int) $argv[3]; $n++) {
        $queue = $queues[$n % 3];
        $n % 10 == 0 ? $manager->later(1, 'Work', ['n' => $n], $queue) : $manager->push('Work', ['n' => $n], $queue);
    }
} else {
    $worker = new Worker($manager->getQueueManager(), $app['events'], new Silent(), fn () => false);
    $worker->daemon('default', implode(',', $queues), new WorkerOptions(sleep: 0.1, maxTries: 5));
}
