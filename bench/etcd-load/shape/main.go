// Command shape sends the fixed work of one shape, so that the CPU time of servers is comparable.
//
//	shape ENDPOINTS JSON
//
// JSON is a Shape of shape-table.ts, and the output is a ShapeResult. The file shape-load.ts sends
// the same work through Kvorum's client: keep both programs alike.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"os"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const (
	// Successive puts take their values from this many offsets in one random buffer.
	valueOffsets = 4096
	// Gets step through the keys by this prime, so that successive gets read distant keys.
	keyStride    = 7919
	leaseSeconds = 60
	// A run takes seconds. This limit ends a run whose server does not answer.
	timeLimit = 4 * time.Minute
)

// shape has the fields of Shape in shape-table.ts. A missing number is 0.
type shape struct {
	Op         string
	Prefix     string
	Calls      int
	Callers    int
	Rate       int
	ValueBytes int
	Keys       int
	Limit      int
	Watchers   int
}

// call makes the call with number n.
type call func(client *clientv3.Client, n int) error

// recorder collects the latencies and failures of concurrent calls.
type recorder struct {
	mutex       sync.Mutex
	latenciesMs []float64
	failed      int
	firstError  *string
}

var (
	// The calls have no deadline, because a deadline would add a timer in the server.
	ctx = context.Background()
	// Each member has one client, and the callers use the clients in turn.
	clients []*clientv3.Client
	// The seed is fixed, so that both servers get the same values at the same times.
	random  = rand.New(rand.NewSource(1))
	results recorder
)

func (r *recorder) fail(err error) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.failed++
	if r.firstError == nil {
		message := err.Error()
		r.firstError = &message
	}
}

func (r *recorder) record(start time.Time, err error) {
	latencyMs := time.Since(start).Seconds() * 1000
	if err != nil {
		r.fail(err)
	}
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.latenciesMs = append(r.latenciesMs, latencyMs)
}

func (r *recorder) hasFailed() bool {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	return r.failed > 0
}

func randomValue(size int) string {
	bytes := make([]byte, size)
	random.Read(bytes)
	return string(bytes)
}

func (s shape) key(n int) string {
	return fmt.Sprintf("%s%06d", s.Prefix, n%s.Keys)
}

func expectKeys(got, expected int) error {
	if got != expected {
		return fmt.Errorf("read %d keys instead of %d", got, expected)
	}
	return nil
}

func (s shape) put() call {
	pool := randomValue(s.ValueBytes + valueOffsets)
	return func(client *clientv3.Client, n int) error {
		offset := n % valueOffsets
		_, err := client.Put(ctx, s.key(n), pool[offset:offset+s.ValueBytes])
		return err
	}
}

// update has the form of an update by Kubernetes, with a condition that always holds.
func (s shape) update() call {
	value := randomValue(s.ValueBytes)
	return func(client *clientv3.Client, n int) error {
		key := s.key(n)
		condition := clientv3.Compare(clientv3.ModRevision(key), ">", -1)
		_, err := client.Txn(ctx).If(condition).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
		return err
	}
}

func (s shape) lease() call {
	value := randomValue(s.ValueBytes)
	return func(client *clientv3.Client, n int) error {
		lease, err := client.Grant(ctx, leaseSeconds)
		if err != nil {
			return err
		}
		if _, err = client.Put(ctx, s.key(n), value, clientv3.WithLease(lease.ID)); err != nil {
			return err
		}
		_, err = client.Revoke(ctx, lease.ID)
		return err
	}
}

func (s shape) get(client *clientv3.Client, n int) error {
	response, err := client.Get(ctx, s.key(n*keyStride))
	if err != nil {
		return err
	}
	return expectKeys(len(response.Kvs), 1)
}

func (s shape) list(client *clientv3.Client, _ int) error {
	response, err := client.Get(ctx, s.Prefix, clientv3.WithPrefix(), clientv3.WithLimit(int64(s.Limit)))
	if err != nil {
		return err
	}
	if s.Limit > 0 && s.Limit < s.Keys {
		return expectKeys(len(response.Kvs), s.Limit)
	}
	return expectKeys(len(response.Kvs), s.Keys)
}

func (s shape) count(client *clientv3.Client, _ int) error {
	response, err := client.Get(ctx, s.Prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	return expectKeys(int(response.Count), s.Keys)
}

func (s shape) newCall() call {
	switch s.Op {
	case "put":
		return s.put()
	case "update":
		return s.update()
	case "lease":
		return s.lease()
	case "get":
		return s.get
	case "list":
		return s.list
	case "count":
		return s.count
	}
	log.Fatalf("unknown operation %q", s.Op)
	return nil
}

// closedLoop runs callers that each send the next call after the last answer.
func (s shape) closedLoop(send call) {
	var last int64
	next := func() int { return int(atomic.AddInt64(&last, 1)) }
	var running sync.WaitGroup
	for caller := 0; caller < s.Callers; caller++ {
		running.Add(1)
		go func(client *clientv3.Client) {
			defer running.Done()
			for n := next(); n <= s.Calls; n = next() {
				start := time.Now()
				results.record(start, send(client, n))
			}
		}(clients[caller%len(clients)])
	}
	running.Wait()
}

// openLoop sends calls at random times. The latency counts from the time at which a call is due.
func (s shape) openLoop(send call) {
	var running sync.WaitGroup
	due := time.Now()
	for n := 0; n < s.Calls; n++ {
		due = due.Add(time.Duration(random.ExpFloat64() / float64(s.Rate) * float64(time.Second)))
		time.Sleep(time.Until(due))
		running.Add(1)
		go func(n int, due time.Time) {
			defer running.Done()
			results.record(due, send(clients[n%len(clients)], n))
		}(n, due)
	}
	running.Wait()
}

// startWatchers returns when all watches are open. A watcher ends after one event for each call.
func (s shape) startWatchers(watchCtx context.Context) *sync.WaitGroup {
	var running sync.WaitGroup
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify()}
	for watcher := 0; watcher < s.Watchers; watcher++ {
		responses := clients[watcher%len(clients)].Watch(watchCtx, s.Prefix, options...)
		<-responses
		running.Add(1)
		go func() {
			defer running.Done()
			events := 0
			for response := range responses {
				if events += len(response.Events); events >= s.Calls {
					break
				}
			}
			if events != s.Calls {
				results.fail(fmt.Errorf("a watcher got %d events instead of %d", events, s.Calls))
			}
		}()
	}
	return &running
}

func (s shape) run() {
	watchCtx, stopWatchers := context.WithCancel(ctx)
	watchers := s.startWatchers(watchCtx)
	if s.Rate > 0 {
		s.openLoop(s.newCall())
	} else {
		s.closedLoop(s.newCall())
	}
	// The watchers would wait forever for the event of a failed put.
	if results.hasFailed() {
		stopWatchers()
	}
	watchers.Wait()
	stopWatchers()
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: shape ENDPOINTS JSON")
	}
	var s shape
	if err := json.Unmarshal([]byte(os.Args[2]), &s); err != nil {
		log.Fatal(err)
	}
	for _, endpoint := range strings.Split(os.Args[1], ",") {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: 10 * time.Second})
		if err != nil {
			log.Fatal(err)
		}
		clients = append(clients, client)
	}
	time.AfterFunc(timeLimit, func() { log.Fatalf("the shape did not end within %v", timeLimit) })
	s.run()

	latenciesMs := results.latenciesMs
	sort.Float64s(latenciesMs)
	err := json.NewEncoder(os.Stdout).Encode(map[string]interface{}{
		"failed":     results.failed,
		"firstError": results.firstError,
		"p50Ms":      latenciesMs[len(latenciesMs)/2],
		"p99Ms":      latenciesMs[len(latenciesMs)*99/100],
	})
	if err != nil {
		log.Fatal(err)
	}
}
