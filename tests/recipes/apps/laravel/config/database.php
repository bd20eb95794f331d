<?php
return ['default' => env('DB_CONNECTION'), 'migrations' => 'migrations', 'connections' => [
    'sqlite' => ['driver' => 'sqlite', 'database' => env('DB_DATABASE'), 'foreign_key_constraints' => true],
]];
