<?php
namespace App\Providers;

class AppServiceProvider extends \Illuminate\Support\ServiceProvider
{
    public function register(): void
    {
        // PRINTED 1
    }
}
