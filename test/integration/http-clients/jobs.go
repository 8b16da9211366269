// Runs the jobs of a Go client: build it with library.go or example.go.
package main

import (
	"fmt"
	"log"
	"os"
	"time"
)

var name = os.Args[1]

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func record(file string, line ...any) {
	output, err := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	must(err)
	_, err = fmt.Fprintln(output, line...)
	must(err)
	must(output.Close())
}

func main() {
	write()
	go lock()
	go lead("incumbent")
	go lead("standby")
	go observe()
	go follow()
	for {
		time.Sleep(300 * time.Millisecond)
		write()
	}
}
