// The jobs of http-clients.process.test.ts with examples/go/kvorum.
package main

import (
	"context"
	"encoding/json"
	"time"

	"worker/kvorum"
)

var client, ctx = kvorum.New(), context.Background()

func recordJSON(file string, object map[string]any) {
	text, err := json.Marshal(object)
	must(err)
	record(file, string(text))
}

func write() {
	var counter struct{ Value int64 }
	must(client.Call(ctx, "POST", "/v1/counters/"+name+"/add", map[string]int{"delta": 1}, &counter))
	record(name+".counts", counter.Value)
}

func lock() {
	for {
		must(client.Hold(ctx, "shared", kvorum.Options{Wait: kvorum.Forever}, func(_ context.Context, held *kvorum.Lock) error {
			must(held.Check())
			record("holders", "enter", name, held.Token)
			time.Sleep(50 * time.Millisecond)
			record("holders", "leave", name, held.Token)
			return nil
		}))
	}
}

func lead(role string) {
	campaign := kvorum.Options{Value: name, Wait: kvorum.Forever}
	must(client.Hold(ctx, name+"."+role, campaign, func(ctx context.Context, term *kvorum.Lock) error {
		record(name+"."+role, term.Token)
		<-ctx.Done()
		return ctx.Err()
	}))
}

func observe() {
	must(client.Observe(ctx, name+".standby", func(leader kvorum.Leader) {
		recordJSON(name+".leaders", map[string]any{"value": leader.Value, "token": leader.Token})
	}))
}

func follow() {
	must(client.Follow(ctx, "settings/", func(revision int64, values map[string]string) {
		recordJSON(name+".changes", map[string]any{"revision": revision, "values": values})
	}))
}
