// Command lock acquires and releases mutexes of etcd's Go client in a closed loop.
//
//	lock own|same ENDPOINTS WORKERS SECONDS
//
// With own, each worker has a lock of its own. With same, all workers share one lock. The output
// is one line of JSON with the operations a second and the percentiles of the latency.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"sort"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

func number(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil {
		log.Fatal(err)
	}
	return n
}

// lockRepeatedly returns the time of each lock with its unlock. It ends with ctx, or at an error.
func lockRepeatedly(ctx context.Context, client *clientv3.Client, name string) (latenciesMs []float64) {
	session, err := concurrency.NewSession(client)
	if err != nil {
		log.Fatal(err)
	}
	mutex := concurrency.NewMutex(session, name)
	for ctx.Err() == nil {
		start := time.Now()
		if mutex.Lock(ctx) != nil || mutex.Unlock(context.Background()) != nil {
			break
		}
		latenciesMs = append(latenciesMs, time.Since(start).Seconds()*1000)
	}
	return latenciesMs
}

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: lock own|same ENDPOINTS WORKERS SECONDS")
	}
	mode, workers, seconds := os.Args[1], number(os.Args[3]), number(os.Args[4])
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Args[2], ","), DialTimeout: 5 * time.Second})
	if err != nil {
		log.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(seconds)*time.Second)
	defer cancel()
	results := make(chan []float64, workers)
	for worker := 0; worker < workers; worker++ {
		name := "/lock/shared"
		if mode == "own" {
			name = "/lock/" + strconv.Itoa(worker)
		}
		go func() { results <- lockRepeatedly(ctx, client, name) }()
	}
	var latenciesMs []float64
	for worker := 0; worker < workers; worker++ {
		latenciesMs = append(latenciesMs, <-results...)
	}

	if len(latenciesMs) == 0 {
		log.Fatalf("no lock was acquired within %d s", seconds)
	}
	sort.Float64s(latenciesMs)
	quantile := func(q float64) float64 { return latenciesMs[int(float64(len(latenciesMs)-1)*q)] }
	fmt.Printf(`{"perSecond":%f,"p50Ms":%f,"p99Ms":%f}`+"\n",
		float64(len(latenciesMs))/float64(seconds), quantile(0.5), quantile(0.99))
}
