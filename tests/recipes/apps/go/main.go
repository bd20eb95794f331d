package main

import (
	"database/sql"
	"fmt"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/mattn/go-sqlite3"
)

func increment(db *sql.DB) error {
	tx, err := db.Begin()
	if err != nil {
		return err
	}
	defer tx.Rollback()
	var n int
	if err := tx.QueryRow("SELECT n FROM counter").Scan(&n); err != nil {
		return err
	}
	time.Sleep(2 * time.Millisecond)
	if _, err := tx.Exec("UPDATE counter SET n = ?", n+1); err != nil {
		return err
	}
	return tx.Commit()
}

func work(db *sql.DB, times int, workers *sync.WaitGroup) {
	defer workers.Done()
	for i := 0; i < times; i++ {
		if err := increment(db); err != nil {
			fmt.Println("failed:", err)
		} else {
			fmt.Println("ok")
		}
	}
}

func main() {
	// PRINTED 1
	if err != nil {
		panic(err)
	}
	if os.Args[1] == "migrate" {
		if _, err := db.Exec("CREATE TABLE counter(id INTEGER PRIMARY KEY, n INTEGER)"); err != nil {
			panic(err)
		}
		fmt.Println(runtime.Version())
		return
	}
	if err = db.Ping(); err != nil {
		panic(err)
	}
	var times int
	var workers sync.WaitGroup
	fmt.Println("ready")
	fmt.Scan(&times)
	for i := 0; i < 4; i++ {
		workers.Add(1)
		go work(db, times, &workers)
	}
	workers.Wait()
}
