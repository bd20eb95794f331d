<?php
require 'workers.php';

function connect(): PDO
{
    // PRINTED 1
    return $db;
}

if ($argv[1] === 'migrate') {
    $db = connect();
    $db->exec('CREATE TABLE counter(id INTEGER PRIMARY KEY, n INTEGER)');
    exit('PHP ' . PHP_VERSION . "\n");
}
count_with(function () {
    $db = connect();
    $db->beginTransaction();
    $n = $db->query('SELECT n FROM counter')->fetchColumn();
    usleep(2000);
    $db->prepare('UPDATE counter SET n = ?')->execute([$n + 1]);
    $db->commit();
});
