<?php
require 'workers.php';

// PRINTED 1

function connect(): PDO
{
    // PRINTED 2
    return $db;
}

if ($argv[1] === 'migrate') {
    connect()->exec('CREATE TABLE counter(id INTEGER PRIMARY KEY, n INTEGER)');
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
