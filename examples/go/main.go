// This worker follows its settings, and relays batches while it is the leader.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"worker/kvorum"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client := kvorum.New()

	var settings atomic.Pointer[map[string]string]
	loaded := make(chan struct{})
	go func() {
		err := client.Follow(ctx, "settings/", func(revision int64, values map[string]string) {
			if settings.Swap(&values) == nil {
				close(loaded)
			}
		})
		if ctx.Err() == nil {
			log.Fatal(err)
		}
	}()
	select {
	case <-loaded:
	case <-ctx.Done():
	}

	campaign := kvorum.Options{Value: "10.0.0.7:8080", TTL: 15 * time.Second, Wait: kvorum.Forever}
	for ctx.Err() == nil {
		err := client.Hold(ctx, "relay", campaign, func(ctx context.Context, term *kvorum.Lock) error {
			for ctx.Err() == nil {
				if err := term.Check(); err != nil {
					return err
				}
				relayOneBatch((*settings.Load())["settings/target"], term.Token)
			}
			return nil
		})
		if code := kvorum.Code(err); code == "ERR_LOCK_LOST" || code == "ERR_UNAVAILABLE" {
			log.Print("campaigning again: ", err)
		} else if ctx.Err() == nil {
			log.Fatal(err)
		}
	}
}

func relayOneBatch(target string, fence int64) {
	fmt.Println(fence, target)
	time.Sleep(100 * time.Millisecond)
}
