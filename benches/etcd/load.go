// A load generator for etcd that uses etcd's client library. It runs a closed loop over several connections, like
// `ringkeeper bench --outstanding`. Prints responses per second, then the p50, p99, p99.9 and maximum latency in ms.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"sort"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/clientv3"
)

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "comma-separated host:port addresses of the members")
	operation := flag.String("operation", "set", "operation to run: set, get, or sync (a linearizable get)")
	connections := flag.Int("connections", 64, "number of connections, each to one member")
	outstanding := flag.Int("outstanding", 16, "outstanding requests per connection")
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

	begin := time.Now().Add(*warmUp)
	end := begin.Add(*length)
	var all []time.Duration
	var lock sync.Mutex
	var workers sync.WaitGroup
	for connection := 0; connection < *connections; connection++ {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{members[connection%len(members)]}})
		if err != nil {
			log.Fatal(err)
		}
		for worker := 0; worker < *outstanding; worker++ {
			workers.Add(1)
			go func(seed int64) {
				defer workers.Done()
				random := rand.New(rand.NewSource(seed))
				var seen []time.Duration
				for sent := time.Now(); sent.Before(end); {
					ask(client, *operation, random.Intn(*nodes))
					now := time.Now()
					if sent.After(begin) {
						seen = append(seen, now.Sub(sent))
					}
					if *pause > 0 {
						time.Sleep(time.Duration(random.Int63n(int64(*pause))))
						now = time.Now()
					}
					sent = now
				}
				lock.Lock()
				all = append(all, seen...)
				lock.Unlock()
			}(time.Now().UnixNano() + int64(connection**outstanding+worker))
		}
	}
	workers.Wait()

	if len(all) == 0 {
		log.Fatal("no request completed during the measurement")
	}
	sort.Slice(all, func(a, b int) bool { return all[a] < all[b] })
	fmt.Printf("%.0f", float64(len(all))/length.Seconds())
	for _, quantile := range []float64{0.5, 0.99, 0.999, 1} {
		latency := all[int(float64(len(all)-1)*quantile)]
		fmt.Printf(" %.3f", float64(latency)/float64(time.Millisecond))
	}
	fmt.Println()
}
