// Command bulk writes KEYS keys of 256 bytes, in transactions of 100 puts.
//
//	bulk ENDPOINTS KEYS
//
// KEYS is a multiple of 100. The output is one line of JSON with the time in seconds.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const (
	writers   = 100
	batchKeys = 100
	// An overloaded server refuses transactions for a while. A full server refuses them for good.
	retryLimit = time.Minute
)

var value = strings.Repeat("x", 256)

func writeBatch(client *clientv3.Client, batch int) {
	puts := make([]clientv3.Op, batchKeys)
	for i := range puts {
		puts[i] = clientv3.OpPut(fmt.Sprintf("key%08d", batch*batchKeys+i), value)
	}
	for start := time.Now(); ; {
		_, err := client.Txn(context.Background()).Then(puts...).Commit()
		if err == nil {
			return
		}
		if time.Since(start) > retryLimit {
			log.Fatalf("batch %d was not written within %v: %v", batch, retryLimit, err)
		}
	}
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: bulk ENDPOINTS KEYS")
	}
	keys, err := strconv.Atoi(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Args[1], ","), DialTimeout: 5 * time.Second})
	if err != nil {
		log.Fatal(err)
	}

	batches := make(chan int, 1000)
	var running sync.WaitGroup
	start := time.Now()
	for i := 0; i < writers; i++ {
		running.Add(1)
		go func() {
			defer running.Done()
			for batch := range batches {
				writeBatch(client, batch)
			}
		}()
	}
	for batch := 0; batch < keys/batchKeys; batch++ {
		batches <- batch
	}
	close(batches)
	running.Wait()
	fmt.Printf(`{"seconds":%.2f}`+"\n", time.Since(start).Seconds())
}
