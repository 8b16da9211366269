// Command watchers keeps clients of etcd with passwords and watches until its standard input ends.
// Arguments: the numbers of clients and of users, then the endpoints. The key "round" counts from 1.
// It prints "round N" when all clients have got that value, and exits with 1 if a watch ends or
// misses a value. Round 0 means that all watches are open.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"time"

	"go.etcd.io/etcd/clientv3"
)

func watch(number int, user string, endpoints []string, rounds chan<- int) {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, Username: user, Password: "password of " + user, DialTimeout: time.Minute,
	})
	if err != nil {
		log.Fatalf("client %d cannot connect: %v", number, err)
	}
	ctx := context.Background()
	if number%2 == 1 {
		ctx = clientv3.WithRequireLeader(ctx)
	}
	last := 0
	for response := range client.Watch(ctx, "round", clientv3.WithCreatedNotify()) {
		if response.Err() != nil {
			log.Fatalf("the watch of client %d failed after round %d: %v", number, last, response.Err())
		}
		if response.Created {
			rounds <- 0
		}
		for _, event := range response.Events {
			if last++; string(event.Kv.Value) != strconv.Itoa(last) {
				log.Fatalf("client %d got round %s instead of %d", number, event.Kv.Value, last)
			}
			rounds <- last
		}
	}
	log.Fatalf("the watch of client %d ended after round %d", number, last)
}

func main() {
	clients, _ := strconv.Atoi(os.Args[1])
	users, _ := strconv.Atoi(os.Args[2])
	rounds := make(chan int)
	for number := 0; number < clients; number++ {
		go watch(number, fmt.Sprint("user", number%users), os.Args[3:], rounds)
	}
	go func() {
		counts := map[int]int{}
		for round := range rounds {
			if counts[round]++; counts[round] == clients {
				fmt.Println("round", round)
			}
		}
	}()
	io.Copy(io.Discard, os.Stdin)
}
