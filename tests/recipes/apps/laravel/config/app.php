<?php
return ['env' => 'production', 'providers' => [
    Illuminate\Database\DatabaseServiceProvider::class,
    Illuminate\Database\MigrationServiceProvider::class,
    Illuminate\Filesystem\FilesystemServiceProvider::class,
    App\Providers\AppServiceProvider::class,
]];
