// The jobs of http-clients.process.test.ts with the ordinary calls of net/http.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

var (
	nodes    = strings.Split(os.Getenv("KVORUM_ENDPOINTS"), ",")
	client   = http.Client{Timeout: 4 * time.Second}
	current  atomic.Int32
	requests atomic.Int64
)

type result struct {
	Code, text                    string
	Token, Value, Revision, TTLMs int64
}

func moveOn(failed int32, reason any) {
	log.Println(nodes[failed], reason)
	current.CompareAndSwap(failed, (failed+1)%int32(len(nodes)))
	time.Sleep(100 * time.Millisecond)
}

func call(method, path, body string) result {
	key := fmt.Sprint(name, "-", requests.Add(1))
	for {
		node := current.Load()
		request, err := http.NewRequest(method, nodes[node]+path, strings.NewReader(body))
		must(err)
		if method == "POST" {
			request.Header.Set("Content-Type", "application/json")
			request.Header.Set("Idempotency-Key", key)
		}
		response, err := client.Do(request)
		if err != nil {
			moveOn(node, err)
			continue
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || response.StatusCode >= 500 {
			moveOn(node, fmt.Sprint(err, string(text)))
			continue
		}
		decoded := result{text: strings.TrimSpace(string(text))}
		must(json.Unmarshal(text, &decoded))
		return decoded
	}
}

func stream(path, file string) {
	lastID := ""
	read := func(url string) error {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		idle := time.AfterFunc(15*time.Second, cancel)
		defer idle.Stop()
		request, err := http.NewRequestWithContext(ctx, "GET", url, nil)
		must(err)
		request.Header.Set("Last-Event-ID", lastID)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		lines, event := bufio.NewReader(response.Body), map[string]string{}
		for {
			line, err := lines.ReadString('\n')
			if err != nil {
				return err
			}
			idle.Reset(15 * time.Second)
			if line != "\n" {
				field, text, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
				event[field] = text
				continue
			}
			if event["id"] != "" {
				lastID = event["id"]
			}
			if event["data"] != "" && event["event"] == "" {
				record(file, event["data"])
			}
			event = map[string]string{}
		}
	}
	for {
		node := current.Load()
		moveOn(node, read(nodes[node]+path))
	}
}

func acquire(path, fields string) int64 {
	for {
		grant := call("POST", path, fmt.Sprintf(`{"ttl":"%v","wait":"%v"%s}`, 15*time.Second, 2*time.Second, fields))
		if grant.Code == "" {
			return grant.Token
		} else if grant.Code != "ERR_LOCK_HELD" && grant.Code != "ERR_LEASE_NOT_FOUND" {
			log.Fatal(grant.text)
		}
	}
}

func renew(lock string, token int64) {
	if renewal := call("POST", "/v1/locks/"+lock+"/renew", fmt.Sprintf(`{"token":%d}`, token)); renewal.TTLMs == 0 {
		log.Fatal(renewal.text)
	}
}

func write() {
	record(name+".counts", call("POST", "/v1/counters/"+name+"/add", `{"delta":1}`).Value)
}

func lock() {
	for {
		token := acquire("/v1/locks/shared/acquire", "")
		renew("shared", token)
		record("holders", "enter", name, token)
		time.Sleep(50 * time.Millisecond)
		record("holders", "leave", name, token)
		call("POST", "/v1/locks/shared/release", fmt.Sprintf(`{"token":%d}`, token))
	}
}

func lead(role string) {
	token := acquire("/v1/elections/"+name+"."+role+"/campaign", fmt.Sprintf(`,"value":%q`, name))
	record(name+"."+role, token)
	for {
		renew(name+"."+role, token)
		time.Sleep(2 * time.Second)
	}
}

func observe() {
	stream("/v1/elections/"+name+".standby/observe", name+".leaders")
}

func follow() {
	page := call("GET", "/v1/kv?prefix=settings/&limit=1000", "")
	record(name+".changes", page.text)
	stream(fmt.Sprint("/v1/watch?prefix=settings/&from=", page.Revision+1), name+".changes")
}
