<?php
namespace App; use PDO;

// PRINTED PHP 1
