// writer DATABASE N: four goroutines insert N rows each, through a pool of connections.
package main

import (
	"database/sql"
	"log"
	"os"
	"strconv"
	"sync"

	_ "github.com/mattn/go-sqlite3"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	db := must(sql.Open("sqlite3", os.Args[1]+"?_busy_timeout=30000"))
	n := must(strconv.Atoi(os.Args[2]))
	must(db.Exec("CREATE TABLE IF NOT EXISTS t(x)"))
	var all sync.WaitGroup
	for g := 0; g < 4; g++ {
		all.Add(1)
		go func() {
			defer all.Done()
			for i := 0; i < n; i++ {
				must(db.Exec("INSERT INTO t VALUES (?)", i))
			}
		}()
	}
	all.Wait()
}
