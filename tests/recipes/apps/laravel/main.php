<?php
use Illuminate\Foundation\Bootstrap;
use Illuminate\Support\Facades\DB;

require 'Illuminate/autoload.php';
require 'app/AppServiceProvider.php';
require 'workers.php';

is_dir('bootstrap/cache') or mkdir('bootstrap/cache', recursive: true);
$app = new Illuminate\Foundation\Application(__DIR__);
$app->bootstrapWith([Bootstrap\LoadConfiguration::class, Bootstrap\RegisterFacades::class,
                     Bootstrap\RegisterProviders::class, Bootstrap\BootProviders::class]);

if ($argv[1] === 'migrate') {
    $app['migration.repository']->createRepository();
    $app['migrator']->run(['migrations']);
    exit("Laravel {$app->version()}, PHP " . PHP_VERSION . "\n");
}
count_with(function () {
    DB::purge();
    DB::transaction(function () {
        $n = DB::table('counter')->value('n');
        usleep(2000);
        DB::table('counter')->update(['n' => $n + 1]);
    });
});
