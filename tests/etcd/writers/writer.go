// The writer for the libraries in Go. ../test_failover.py describes its arguments, input and output.
// Without arguments, it prints the versions of the libraries, which Debian chooses.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
	"go.etcd.io/etcd/api/v3/version"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const timeout = 2 * time.Second

type writeFunc func(key string) error

func withGoRedis(addresses []string) writeFunc {
	client := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: "mymaster",
		// The client listens to the sentinel that answers first, and learns the others from it.
		// A single address makes that choice repeatable in this test. Give your own client all addresses.
		SentinelAddrs: addresses[:1],
		ReadTimeout:   timeout,
		// By default, the client retries a frozen sentinel before it asks the others.
		MaxRetries: -1,
	})
	return func(key string) error {
		return client.Set(context.Background(), key, "stored", 0).Err()
	}
}

func withClientv3(addresses []string) writeFunc {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: addresses,
		// Only a failed ping takes a frozen node out of the round robin. gRPC allows no shorter interval.
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: timeout,
	})
	if err != nil {
		log.Fatal(err)
	}
	return func(key string) error {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		_, err := client.Put(ctx, key, "stored")
		return err
	}
}

func main() {
	if len(os.Args) == 1 {
		fmt.Println("go-redis", redis.Version())
		fmt.Println("clientv3", version.Version)
		return
	}
	libraries := map[string]func([]string) writeFunc{"go-redis": withGoRedis, "clientv3": withClientv3}
	write := libraries[os.Args[1]](os.Args[2:])
	for keys := bufio.NewScanner(os.Stdin); keys.Scan(); {
		if err := write(keys.Text()); err != nil {
			log.Print(err)
			fmt.Println("failed")
		} else {
			fmt.Println("ok")
		}
	}
}
