package kvorum

import (
	"context"
	"fmt"
	"log"
	"net/url"
	"os"
	"sync"
	"time"
)

// Forever is a Wait that ends only with the context.
const Forever = 100 * 365 * 24 * time.Hour

// Options are the options of Hold.
type Options struct {
	TTL   time.Duration // default 15 s
	Wait  time.Duration // default 0: fail with ERR_LOCK_HELD unless the lock is free
	Value string        // with a value, Hold campaigns in an election
}

// Lock is a lock that Hold has acquired.
type Lock struct {
	Token int64 // the fencing token

	client       *Client
	name, lease  string
	ttl, timeout time.Duration

	mutex   sync.Mutex
	expires time.Time
	failure error
}

// Hold acquires a lock, renews it until work returns, and releases it. The context of work ends
// with ctx, or when the lock may be lost. In the second case, Hold fails with ERR_LOCK_LOST.
func (c *Client) Hold(ctx context.Context, name string, o Options, work func(context.Context, *Lock) error) error {
	if o.TTL == 0 {
		o.TTL = 15 * time.Second
	}
	// The timeout is short enough to give up on a frozen node, and to reach another within the TTL.
	l := &Lock{client: c, name: name, ttl: o.TTL, timeout: clamp(o.TTL/6, 5*time.Second)}
	defer l.release()
	if err := l.acquire(ctx, o); err != nil {
		return err
	}
	// The time of the grant is not known, so the TTL counts from this renewal.
	if err := l.renew(ctx); err != nil {
		return err
	}
	working, stopWork := context.WithCancel(ctx)
	// Renewals continue after ctx has ended, because work may need time to finish.
	renewing, stopRenewals := context.WithCancel(context.Background())
	defer stopRenewals()
	go func() {
		l.lose(l.keep(renewing))
		stopWork()
	}()
	err := work(working, l)
	lost := l.Check()
	if lost == nil {
		return err
	} else if err == nil {
		return lost
	}
	return fmt.Errorf("%w; the work returned: %v", lost, err)
}

// Check fails with ERR_LOCK_LOST unless this process still holds the lock. It reads the clock, so
// after a pause of the process it fails even before the context of the work has ended.
func (l *Lock) Check() error {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.failure != nil {
		return &Error{"ERR_LOCK_LOST", fmt.Sprintf("%s is no longer held: %v", l.name, l.failure)}
	}
	if !time.Now().Before(l.expires) {
		return &Error{"ERR_LOCK_LOST", l.name + " was not renewed"}
	}
	return nil
}

// acquire waits in slices, because a long wait looks the same as a frozen node. The lease keeps
// the place in the queue. It also makes a repeated request harmless.
func (l *Lock) acquire(ctx context.Context, o Options) error {
	deadline := time.Now().Add(o.Wait)
	path := "/v1/locks/" + url.PathEscape(l.name) + "/acquire"
	body := object{"keepPlace": true, "owner": object{"pid": os.Getpid()}}
	if o.Value != "" {
		path, body["value"] = "/v1/elections/"+url.PathEscape(l.name)+"/campaign", o.Value
	}
	for {
		var grant struct{ Token int64 }
		err := l.refreshLease(ctx)
		if err == nil {
			wait := clamp(time.Until(deadline), l.timeout)
			body["lease"], body["wait"] = l.lease, wait.Milliseconds()
			err = l.client.send(ctx, post(path, body), wait+l.timeout, retryLimit, &grant)
		}
		switch code, isOver := Code(err), !time.Now().Before(deadline); {
		case code == "ERR_LEASE_NOT_FOUND": // it has expired, so queue again
			l.lease = ""
		case code == "ERR_UNAVAILABLE" && !isOver:
			log.Printf("kvorum: still waiting for %s: %v", l.name, err)
		case code != "ERR_LOCK_HELD" || isOver:
			l.Token = grant.Token
			return err
		}
	}
}

func (l *Lock) refreshLease(ctx context.Context) error {
	if l.lease != "" {
		return l.client.send(ctx, post("/v1/leases/"+l.lease+"/renew", nil), l.timeout, retryLimit, nil)
	}
	// A retry may leave a second lease behind, which holds nothing and expires.
	var lease struct{ ID string }
	err := l.client.send(ctx, post("/v1/leases", object{"ttl": l.ttl.Milliseconds()}), l.timeout, retryLimit, &lease)
	l.lease = lease.ID
	return err
}

func (l *Lock) renew(ctx context.Context) error {
	sent := time.Now()
	renewal := post("/v1/locks/"+url.PathEscape(l.name)+"/renew", object{"token": l.Token})
	if err := l.client.send(ctx, renewal, l.timeout, l.ttl*2/3, nil); err != nil {
		return err
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.expires = sent.Add(l.ttl * 99 / 100) // the cluster's clock may run a little faster
	return nil
}

// keep renews after each third of the TTL, and returns no later than the lock expires.
func (l *Lock) keep(ctx context.Context) error {
	for sleep(ctx, time.Until(l.expires)-l.ttl*2/3) {
		untilExpiry, cancel := context.WithDeadline(ctx, l.expires)
		err := l.renew(untilExpiry)
		cancel()
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (l *Lock) lose(reason error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.failure = reason
}

// release ends the lease, and with it the lock or the place in the queue.
func (l *Lock) release() {
	if l.lease == "" {
		return
	}
	l.lose(context.Canceled)
	revoke := request{method: "DELETE", path: "/v1/leases/" + l.lease}
	// Without a release, the lease expires after its TTL.
	_ = l.client.send(context.Background(), revoke, l.timeout, 2*l.timeout, nil)
}

func post(path string, body any) request { return request{method: "POST", path: path, body: body} }

// clamp limits a duration to the range from 0 to most.
func clamp(duration, most time.Duration) time.Duration {
	if duration < 0 {
		return 0
	} else if duration > most {
		return most
	}
	return duration
}
