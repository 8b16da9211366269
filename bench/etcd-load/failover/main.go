// Command failover kills the leader with SIGKILL, and measures the time until a survivor
// acknowledges a write.
//
//	failover ENDPOINTS PID...
//
// The process ids are in the order of the endpoints. The output is one line of JSON.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/clientv3"
)

// The load for Kvorum has the same limits: see kvorum-cluster.ts.
const (
	writesBeforeKill = 50
	attemptTimeout   = 100 * time.Millisecond
	failoverTimeout  = time.Minute
)

func put(client *clientv3.Client, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_, err := client.Put(ctx, "failover", "value")
	return err
}

func main() {
	if len(os.Args) < 3 || len(os.Args) != 3+strings.Count(os.Args[1], ",") {
		log.Fatal("usage: failover ENDPOINTS PID..., with one PID for each endpoint")
	}
	var clients []*clientv3.Client
	leader := -1
	for i, endpoint := range strings.Split(os.Args[1], ",") {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: 2 * time.Second})
		if err != nil {
			log.Fatal(err)
		}
		clients = append(clients, client)
		status, err := client.Status(context.Background(), endpoint)
		if err == nil && status.Header.MemberId == status.Leader {
			leader = i
		}
	}
	if leader < 0 {
		log.Fatalf("none of %s is the leader", os.Args[1])
	}
	pid, err := strconv.Atoi(os.Args[2+leader])
	if err != nil || pid <= 0 {
		log.Fatalf("%q is no process id", os.Args[2+leader])
	}

	// These writes warm up the connections.
	survivor := clients[(leader+1)%len(clients)]
	for i := 0; i < writesBeforeKill; i++ {
		if err := put(survivor, failoverTimeout); err != nil {
			log.Fatal(err)
		}
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		log.Fatal(err)
	}
	start := time.Now()
	for put(survivor, attemptTimeout) != nil {
		if time.Since(start) > failoverTimeout {
			log.Fatalf("no write was acknowledged within %v", failoverTimeout)
		}
	}
	fmt.Printf(`{"failoverMs":%d}`+"\n", time.Since(start).Milliseconds())
}
