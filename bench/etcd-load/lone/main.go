// Command lone makes one call at a time, so that its latency shows the round trips of that call.
//
//	lone ENDPOINT OTHER_ENDPOINT SAMPLES
//
// It calls ENDPOINT. The waiter of a handoff is at OTHER_ENDPOINT. The output is one line of JSON
// with the median of each kind of call.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"os"
	"sort"
	"strconv"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

const runTimeout = 10 * time.Minute

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(endpoint string) (*clientv3.Client, *concurrency.Mutex) {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: 30 * time.Second})
	check(err)
	session, err := concurrency.NewSession(client)
	check(err)
	return client, concurrency.NewMutex(session, "lone/door")
}

func put(ctx context.Context, client *clientv3.Client) time.Duration {
	start := time.Now()
	_, err := client.Put(ctx, "lone/key", "value")
	check(err)
	return time.Since(start)
}

// handoff returns the time from the start of an unlock until the waiter has the lock.
func handoff(ctx context.Context, holder, waiter *concurrency.Mutex) time.Duration {
	start := time.Now()
	check(holder.Lock(ctx))
	lockTime := time.Since(start)
	grantedAt := make(chan time.Time)
	go func() {
		check(waiter.Lock(ctx))
		grantedAt <- time.Now()
	}()
	// The waiter must have taken its place, and etcd serves a new watch only after up to 100 ms.
	time.Sleep(3*lockTime + 120*time.Millisecond)
	start = time.Now()
	check(holder.Unlock(ctx))
	duration := (<-grantedAt).Sub(start)
	check(waiter.Unlock(ctx))
	return duration
}

// order reads a stock and a wallet, and writes both and an order if neither has changed.
func order(ctx context.Context, client *clientv3.Client, n int) time.Duration {
	keys := []string{"lone/stock", "lone/wallet"}
	start := time.Now()
	read, err := client.Txn(ctx).Then(clientv3.OpGet(keys[0]), clientv3.OpGet(keys[1])).Commit()
	check(err)
	var unchanged []clientv3.Cmp
	writes := []clientv3.Op{clientv3.OpPut(fmt.Sprintf("lone/orders/%d", n), "placed")}
	for i, key := range keys {
		var revision int64
		for _, found := range read.Responses[i].GetResponseRange().Kvs {
			revision = found.ModRevision
		}
		unchanged = append(unchanged, clientv3.Compare(clientv3.ModRevision(key), "=", revision))
		writes = append(writes, clientv3.OpPut(key, strconv.Itoa(n)))
	}
	written, err := client.Txn(ctx).If(unchanged...).Then(writes...).Commit()
	check(err)
	if !written.Succeeded {
		log.Fatalf("order %d has read an old value", n)
	}
	return time.Since(start)
}

func medianMs(samples int, call func(n int) time.Duration) float64 {
	latenciesMs := make([]float64, samples)
	for n := range latenciesMs {
		// A random pause keeps the calls out of step with the heartbeats.
		time.Sleep(time.Duration(10+rand.Intn(10)) * time.Millisecond)
		latenciesMs[n] = call(n).Seconds() * 1000
	}
	sort.Float64s(latenciesMs)
	return latenciesMs[samples/2]
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: lone ENDPOINT OTHER_ENDPOINT SAMPLES")
	}
	samples, err := strconv.Atoi(os.Args[3])
	check(err)
	client, holder := connect(os.Args[1])
	_, waiter := connect(os.Args[2])
	ctx, cancel := context.WithTimeout(context.Background(), runTimeout)
	defer cancel()
	check(json.NewEncoder(os.Stdout).Encode(map[string]float64{
		"putMs":     medianMs(samples, func(int) time.Duration { return put(ctx, client) }),
		"handoffMs": medianMs(samples, func(int) time.Duration { return handoff(ctx, holder, waiter) }),
		"orderMs":   medianMs(samples, func(n int) time.Duration { return order(ctx, client, n) }),
	}))
}
