// A load generator for etcd that uses etcd's client library. It runs a closed loop over several connections, like
// `ringkeeper bench --outstanding`, or with -rate an open loop, whose requests are timed from their intended send time.
// Prints responses per second, then the p50, p99, p99.9 and maximum latency in ms.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"runtime"
	"sort"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/clientv3"
)

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "comma-separated host:port addresses of the members")
	operation := flag.String("operation", "set", "operation to run: set, get, or sync (a linearizable get)")
	connections := flag.Int("connections", 64, "number of connections, each to one member")
	outstanding := flag.Int("outstanding", 16, "outstanding requests per connection")
	rate := flag.Float64("rate", 0, "requests per second of an open loop, at random times; 0 runs a closed loop")
	even := flag.Bool("even", false, "space the requests of an open loop evenly")
	nodes := flag.Int("nodes", 10000, "number of keys")
	bytes := flag.Int("bytes", 100, "size of each value in bytes")
	pause := flag.Duration("pause", 0, "upper bound of the random pause after each response")
	warmUp := flag.Duration("warm-up", time.Second, "warm-up time before the measurement")
	length := flag.Duration("time", 5*time.Second, "duration of the measurement")
	flag.Parse()

	value := strings.Repeat("x", *bytes)
	members := strings.Split(*endpoints, ",")
	ask := func(client *clientv3.Client, operation string, node int) {
		var err error
		key := fmt.Sprintf("/load/n%08x", node)
		switch operation {
		case "get":
			// Serializable reads are served from the member's local state, like ZooKeeper's reads.
			_, err = client.Get(context.Background(), key, clientv3.WithSerializable())
		case "sync":
			_, err = client.Get(context.Background(), key)
		default:
			_, err = client.Put(context.Background(), key, value)
		}
		if err != nil {
			log.Fatal(err)
		}
	}

	var clients []*clientv3.Client
	for connection := 0; connection < *connections; connection++ {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{members[connection%len(members)]}})
		if err != nil {
			log.Fatal(err)
		}
		// The first request waits for the connection.
		ask(client, "get", 0)
		clients = append(clients, client)
	}

	begin := time.Now().Add(*warmUp)
	end := begin.Add(*length)
	var all []time.Duration
	var lock sync.Mutex
	measure := func(client *clientv3.Client, sent time.Time) {
		ask(client, *operation, rand.Intn(*nodes))
		latency := time.Since(sent)
		if sent.After(begin) {
			lock.Lock()
			all = append(all, latency)
			lock.Unlock()
		}
	}
	if *rate > 0 {
		openLoop(clients, *rate, *even, end, measure)
	} else {
		closedLoop(clients, *outstanding, *pause, end, measure)
	}

	// A server that falls behind answers its last requests after the end.
	elapsed := time.Since(begin)
	if len(all) == 0 {
		log.Fatal("no request completed during the measurement")
	}
	sort.Slice(all, func(a, b int) bool { return all[a] < all[b] })
	fmt.Printf("%.0f", float64(len(all))/elapsed.Seconds())
	for _, quantile := range []float64{0.5, 0.99, 0.999, 1} {
		latency := all[int(float64(len(all)-1)*quantile)]
		fmt.Printf(" %.3f", float64(latency)/float64(time.Millisecond))
	}
	fmt.Println()
}

// A request sends one operation, waits for its response, and records the time since `sent`.
type request func(client *clientv3.Client, sent time.Time)

// closedLoop keeps `outstanding` requests in flight on each client until `end`.
func closedLoop(clients []*clientv3.Client, outstanding int, pause time.Duration, end time.Time, send request) {
	var workers sync.WaitGroup
	for index := 0; index < len(clients)*outstanding; index++ {
		workers.Add(1)
		go func(client *clientv3.Client) {
			defer workers.Done()
			for time.Now().Before(end) {
				send(client, time.Now())
				if pause > 0 {
					time.Sleep(time.Duration(rand.Int63n(int64(pause))))
				}
			}
		}(clients[index%len(clients)])
	}
	workers.Wait()
}

// openLoop sends `rate` requests per second until `end`, on the clients in turn, without waiting for responses.
func openLoop(clients []*clientv3.Client, rate float64, even bool, end time.Time, send request) {
	var requests sync.WaitGroup
	due := time.Now()
	for index := 0; due.Before(end); index++ {
		sleepUntil(due)
		requests.Add(1)
		go func(client *clientv3.Client, due time.Time) {
			defer requests.Done()
			send(client, due)
		}(clients[index%len(clients)], due)

		seconds := 1 / rate
		if !even {
			seconds *= rand.ExpFloat64()
		}
		due = due.Add(time.Duration(seconds * float64(time.Second)))
	}
	requests.Wait()
}

// sleepUntil avoids time.Sleep, which can wake a millisecond late. That would count as etcd's latency.
func sleepUntil(due time.Time) {
	// The request that was started last must not wait for this thread while it sleeps in the kernel.
	runtime.Gosched()
	for left := time.Until(due); left > 0; left = time.Until(due) {
		timespec := syscall.NsecToTimespec(int64(left))
		// If a signal interrupts the call, the loop repeats it.
		_ = syscall.Nanosleep(&timespec, nil)
	}
}
