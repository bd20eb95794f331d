<?php
return new class extends Illuminate\Database\Migrations\Migration {
    public function up(): void
    {
        Illuminate\Support\Facades\Schema::create('counter', function ($table) {
            $table->id();
            $table->integer('n');
        });
    }
};
