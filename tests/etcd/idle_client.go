// This client of etcd logs in as root, holds a lease and a watch, and otherwise stays idle. Each SIGUSR1 makes it write.
// The arguments are the password and the endpoints.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const leaseTTL = 10 // seconds

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func main() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	ctx := context.Background()
	client := must(clientv3.New(clientv3.Config{Endpoints: os.Args[2:], Username: "root", Password: os.Args[1]}))
	lease := must(client.Grant(ctx, leaseTTL)).ID
	revision := must(client.Put(ctx, "leased", "", clientv3.WithLease(lease))).Header.Revision
	renewals := must(client.KeepAlive(ctx, lease))
	changes := client.Watch(ctx, "watched", clientv3.WithRev(revision))
	fmt.Println("ready")
	for {
		select {
		case <-signals:
			must(client.Put(ctx, "watched", "own"))
		case _, isOpen := <-renewals:
			if !isOpen {
				log.Fatal("the keep-alives have ended")
			}
		case change, isOpen := <-changes:
			if !isOpen || change.Err() != nil {
				log.Fatal("the watch has ended: ", change.Err())
			}
			for _, event := range change.Events {
				fmt.Printf("event %s\n", event.Kv.Value)
			}
		}
	}
}
