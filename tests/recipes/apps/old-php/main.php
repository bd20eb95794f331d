<?php
require 'workers.php';

if ($argv[1] === 'migrate') {
    (new SQLite3(':memory:'))->loadExtension('flotilla.so');
    (new PDO('sqlite:/var/lib/flotilla/app.db'))->exec('CREATE TABLE counter(id INTEGER PRIMARY KEY, n INTEGER)');
    exit('PHP ' . PHP_VERSION . "\n");
}
count_with(function () {
    // PRINTED 2
    $db->beginTransaction();
    $n = $db->query('SELECT n FROM counter')->fetchColumn();
    $db->prepare('UPDATE counter SET n = ?')->execute([$n + 1]);
    $db->commit();
});
