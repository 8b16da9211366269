// Command kv puts or gets 100,000 keys in a closed loop, through etcd's Go client.
//
//	kv put|get|sget ENDPOINTS CONNECTIONS CLIENTS SECONDS
//
// The operation sget is a serializable get. The output is one line of JSON with the operations a
// second and the percentiles of the latency. Failed calls do not count.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const (
	keys       = 100000
	valueBytes = 256
)

var value = strings.Repeat("x", valueBytes)

func number(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil {
		log.Fatal(err)
	}
	return n
}

// connect opens count connections, to the endpoints in turn.
func connect(endpoints []string, count int) []*clientv3.Client {
	connections := make([]*clientv3.Client, count)
	for i := range connections {
		endpoint := endpoints[i%len(endpoints)]
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: 5 * time.Second})
		if err != nil {
			log.Fatal(err)
		}
		connections[i] = client
	}
	return connections
}

func call(ctx context.Context, client *clientv3.Client, op, key string) (err error) {
	switch op {
	case "put":
		_, err = client.Put(ctx, key, value)
	case "get":
		_, err = client.Get(ctx, key)
	case "sget":
		_, err = client.Get(ctx, key, clientv3.WithSerializable())
	default:
		log.Fatalf("unknown operation %q: use put, get or sget", op)
	}
	return err
}

func main() {
	if len(os.Args) != 6 {
		log.Fatal("usage: kv put|get|sget ENDPOINTS CONNECTIONS CLIENTS SECONDS")
	}
	op, clients, seconds := os.Args[1], number(os.Args[4]), number(os.Args[5])
	connections := connect(strings.Split(os.Args[2], ","), number(os.Args[3]))

	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(seconds)*time.Second)
	defer cancel()
	var lastKey int64
	results := make(chan []float64, clients)
	start := time.Now()
	for i := 0; i < clients; i++ {
		go func(client *clientv3.Client) {
			var latenciesMs []float64
			for ctx.Err() == nil {
				key := fmt.Sprintf("k%07d", atomic.AddInt64(&lastKey, 1)%keys)
				sent := time.Now()
				if call(ctx, client, op, key) == nil {
					latenciesMs = append(latenciesMs, time.Since(sent).Seconds()*1000)
				}
			}
			results <- latenciesMs
		}(connections[i%len(connections)])
	}
	var latenciesMs []float64
	for i := 0; i < clients; i++ {
		latenciesMs = append(latenciesMs, <-results...)
	}
	perSecond := float64(len(latenciesMs)) / time.Since(start).Seconds()

	if len(latenciesMs) == 0 {
		log.Fatalf("no %s succeeded within %d s", op, seconds)
	}
	sort.Float64s(latenciesMs)
	quantile := func(q float64) float64 { return latenciesMs[int(float64(len(latenciesMs)-1)*q)] }
	fmt.Printf(`{"perSecond":%f,"p50Ms":%f,"p99Ms":%f,"p999Ms":%f}`+"\n",
		perSecond, quantile(0.5), quantile(0.99), quantile(0.999))
}
