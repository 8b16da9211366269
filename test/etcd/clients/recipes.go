// Command recipes lets workers compete for a Mutex and an Election of etcd's Go client until its
// standard input ends. It prints its counts five times a second, and exits with 1 at a violation.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

const workers = 4

// Longer than an election on a busy machine, so that no session may expire.
const sessionSeconds = 20

// section is the resource that one worker at a time may use.
type section struct {
	name         string
	holders      int64
	lastRevision int64
	entries      int64
}

// use checks that no other worker is inside, and that workers enter in the order of their keys.
func (s *section) use(createRevision int64) {
	if atomic.AddInt64(&s.holders, 1) != 1 {
		log.Fatalf("%s has two holders", s.name)
	}
	if last := atomic.SwapInt64(&s.lastRevision, createRevision); createRevision < last {
		log.Fatalf("%s: the key of revision %d came after that of %d", s.name, createRevision, last)
	}
	time.Sleep(20 * time.Millisecond)
	atomic.AddInt64(&s.entries, 1)
	atomic.AddInt64(&s.holders, -1)
}

// retry repeats a call. The client does not repeat a write whose connection broke.
func retry(call func(context.Context) error) {
	for call(context.Background()) != nil {
		time.Sleep(100 * time.Millisecond)
	}
}

func newSession() *concurrency.Session {
	client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[1:]})
	if err != nil {
		log.Fatal(err)
	}
	session, err := concurrency.NewSession(client, concurrency.WithTTL(sessionSeconds))
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		<-session.Done()
		log.Fatalf("session %x has expired", session.Lease())
	}()
	return session
}

func lockForever(session *concurrency.Session, guarded *section) {
	mutex := concurrency.NewMutex(session, "mutex")
	for {
		retry(mutex.Lock)
		var owned *clientv3.TxnResponse
		retry(func(ctx context.Context) (err error) {
			owned, err = session.Client().Txn(ctx).If(mutex.IsOwner()).Then(clientv3.OpGet(mutex.Key())).Commit()
			return err
		})
		if !owned.Succeeded {
			log.Fatalf("the holder has lost %s", mutex.Key())
		}
		guarded.use(owned.Responses[0].GetResponseRange().Kvs[0].CreateRevision)
		retry(mutex.Unlock)
	}
}

func campaignForever(session *concurrency.Session, guarded *section, name string) {
	election := concurrency.NewElection(session, "election")
	for {
		retry(func(ctx context.Context) error { return election.Campaign(ctx, name) })
		var leader *clientv3.GetResponse
		retry(func(ctx context.Context) (err error) {
			leader, err = election.Leader(ctx)
			return err
		})
		if value := string(leader.Kvs[0].Value); value != name {
			log.Fatalf("%s was elected, but the leader is %s", name, value)
		}
		guarded.use(election.Rev())
		// If Resign fails, the key may stay. The next campaign then finds it.
		_ = election.Resign(context.Background())
	}
}

func main() {
	locks, terms := &section{name: "the mutex"}, &section{name: "the election"}
	for worker := 1; worker <= workers; worker++ {
		session := newSession()
		go lockForever(session, locks)
		go campaignForever(session, terms, fmt.Sprint("worker ", worker))
	}
	go func() {
		for range time.Tick(200 * time.Millisecond) {
			fmt.Println(atomic.LoadInt64(&locks.entries), atomic.LoadInt64(&terms.entries))
		}
	}()
	_, _ = io.Copy(io.Discard, os.Stdin)
}
