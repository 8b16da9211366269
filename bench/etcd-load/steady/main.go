// Command steady calls at random times, spread over the endpoints, until its input ends.
//
//	steady put|get RATE BYTES ENDPOINTS
//
// It prints "ready" when it is connected, and in the end an array of Call of hosts/calls.ts.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/clientv3"
	"google.golang.org/grpc"
)

const (
	callTimeout = 5 * time.Second
	dialTimeout = 30 * time.Second
	keys        = 5000
)

type call struct {
	DueAtMs   float64 `json:"dueAtMs"`
	Ms        float64 `json:"ms"`
	HasFailed bool    `json:"hasFailed"`
}

func number(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil {
		log.Fatal(err)
	}
	return n
}

func connect(endpoints string) (clients []*clientv3.Client) {
	for _, endpoint := range strings.Split(endpoints, ",") {
		client, err := clientv3.New(clientv3.Config{
			Endpoints:   []string{endpoint},
			DialTimeout: dialTimeout,
			DialOptions: []grpc.DialOption{grpc.WithBlock()},
		})
		if err != nil {
			log.Fatal(err)
		}
		clients = append(clients, client)
	}
	return clients
}

// send makes one call. Its latency counts from the time at which it is due.
func send(client *clientv3.Client, op, key, value string, due time.Time) call {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	var err error
	if op == "put" {
		_, err = client.Put(ctx, key, value)
	} else {
		_, err = client.Get(ctx, key)
	}
	return call{float64(due.UnixMicro()) / 1000, time.Since(due).Seconds() * 1000, err != nil}
}

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: steady put|get RATE BYTES ENDPOINTS")
	}
	op, rate, clients := os.Args[1], number(os.Args[2]), connect(os.Args[4])
	bytes := make([]byte, number(os.Args[3]))
	rand.Read(bytes)
	value := string(bytes)

	input, endInput := context.WithCancel(context.Background())
	go func() {
		defer endInput()
		if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
			log.Fatal(err)
		}
	}()
	fmt.Println("ready")

	var mutex sync.Mutex
	var running sync.WaitGroup
	calls := []call{}
	due := time.Now()
	for n := 0; input.Err() == nil; n++ {
		due = due.Add(time.Duration(rand.ExpFloat64() / float64(rate) * float64(time.Second)))
		time.Sleep(time.Until(due))
		running.Add(1)
		go func(n int, due time.Time) {
			defer running.Done()
			key := fmt.Sprintf("steady/%d/%d", len(value), n%keys)
			result := send(clients[n%len(clients)], op, key, value, due)
			mutex.Lock()
			defer mutex.Unlock()
			calls = append(calls, result)
		}(n, due)
	}
	running.Wait()
	if err := json.NewEncoder(os.Stdout).Encode(calls); err != nil {
		log.Fatal(err)
	}
}
