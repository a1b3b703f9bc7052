// Tickets sells tickets from a stock in raftkv. The arguments are the addresses of the nodes' HTTP ports.
//
// Debian's libraries need Go's older GOPATH mode. In that mode, Go resolves the /v3 in the import paths only if the
// program has a go.mod. Debian 12's packages are too old.
//
// clientv3 repeats reads by itself, and resumes watches and keep-alives at another node. It does not repeat a write
// whose outcome is unknown. It logs a warning for each failed call, even if a retry then succeeds.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	stockKey       = "tickets/stock"
	sellersPrefix  = "tickets/sellers/"
	sellerTTL      = 10 // seconds
	attemptTimeout = 5 * time.Second
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: tickets HOST:PORT...")
	}
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(endpoints []string) error {
	client, err := connect(endpoints)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := showSale(ctx, client); err != nil {
		return err
	}
	return showRegistration(ctx, client)
}

// connect returns a client that spreads its calls over all endpoints, and logs each failed call to standard error.
// A wrong login fails at once.
func connect(endpoints []string) (*clientv3.Client, error) {
	config := clientv3.Config{
		Endpoints:   endpoints,
		DialTimeout: 30 * time.Second,
		// Without these pings, a watch would stay at a frozen node.
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 3 * time.Second,
		Username:             os.Getenv("RAFTKV_USER"),
		Password:             os.Getenv("RAFTKV_PASSWORD"),
	}
	if certs := os.Getenv("RAFTKV_CERTS"); certs != "" {
		files := transport.TLSInfo{
			TrustedCAFile: certs + "/ca.pem",
			CertFile:      certs + "/cert.pem",
			KeyFile:       certs + "/key.pem",
		}
		var err error
		if config.TLS, err = files.ClientConfig(); err != nil {
			return nil, err
		}
	}
	return clientv3.New(config)
}

func isTransient(err error) bool {
	var refusal rpctypes.EtcdError
	if errors.As(err, &refusal) {
		return refusal.Code() == codes.Unavailable || errors.Is(err, rpctypes.ErrTooManyRequests)
	}
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded)
}

// retry repeats action after transient errors, until ctx ends.
// A failed attempt may have written, so action must be idempotent.
func retry(ctx context.Context, action func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := action(attempt)
		cancel()
		if err == nil || !isTransient(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// readStock returns the number of tickets, and the revision of its last change.
func readStock(ctx context.Context, client *clientv3.Client) (int, int64, error) {
	found, err := client.Get(ctx, stockKey)
	if err != nil || len(found.Kvs) == 0 {
		return 0, 0, err
	}
	left, err := strconv.Atoi(string(found.Kvs[0].Value))
	return left, found.Kvs[0].ModRevision, err
}

// sell takes one ticket from the stock, unless the key receipt exists. So a retry sells no second ticket.
// The receipts are permanent. Delete a receipt once nobody can repeat its order.
func sell(ctx context.Context, client *clientv3.Client, receipt string) error {
	for {
		left, revision, err := readStock(ctx, client)
		if err != nil {
			return err
		}
		result, err := client.Txn(ctx).If(
			clientv3.Compare(clientv3.ModRevision(stockKey), "=", revision), // The stock is unchanged.
			clientv3.Compare(clientv3.Value(stockKey), "!=", "0"),           // A ticket is left.
			clientv3.Compare(clientv3.CreateRevision(receipt), "=", 0),      // The receipt is absent.
		).Then(
			clientv3.OpPut(stockKey, strconv.Itoa(left-1)),
			clientv3.OpPut(receipt, "sold"),
		).Else(
			clientv3.OpGet(receipt),
		).Commit()
		if err != nil {
			return err
		}
		if result.Succeeded || result.Responses[0].GetResponseRange().Count > 0 {
			return nil
		}
		if left == 0 {
			return errors.New("the tickets are sold out")
		}
		// Another client has changed the stock, so read it again.
	}
}

func printStock(ctx context.Context, client *clientv3.Client, step string) error {
	return retry(ctx, func(ctx context.Context) error {
		left, _, err := readStock(ctx, client)
		if err == nil {
			fmt.Println(step, left)
		}
		return err
	})
}

func showSale(ctx context.Context, client *clientv3.Client) error {
	err := retry(ctx, func(ctx context.Context) error {
		_, err := client.Put(ctx, stockKey, "10")
		return err
	})
	if err != nil {
		return err
	}
	if err := printStock(ctx, client, "tickets at the start:"); err != nil {
		return err
	}
	// The order gets its id before the first attempt, so that all attempts use the same receipt.
	receipt := "tickets/receipts/" + rand.Text()
	for _, step := range []string{"after an order:", "after the same order again:"} {
		if err := retry(ctx, func(ctx context.Context) error { return sell(ctx, client, receipt) }); err != nil {
			return err
		}
		if err := printStock(ctx, client, step); err != nil {
			return err
		}
	}
	return nil
}

// register stores a key under a lease, and keeps that lease alive until ctx ends.
// The cluster deletes the key after the keep-alives have stopped, for example because the program has crashed.
func register(ctx context.Context, client *clientv3.Client, key string) error {
	var lease clientv3.LeaseID
	err := retry(ctx, func(ctx context.Context) error {
		granted, err := client.Grant(ctx, sellerTTL)
		if err != nil {
			return err
		}
		lease = granted.ID
		_, err = client.Put(ctx, key, "open", clientv3.WithLease(lease))
		return err
	})
	if err != nil {
		return err
	}
	renewals, err := client.KeepAlive(ctx, lease)
	if err != nil {
		return err
	}
	go func() {
		// The client closes the channel when ctx ends, or when the lease is lost.
		for range renewals {
		}
		if ctx.Err() == nil {
			log.Print("the lease is lost; a service would register again now")
		}
	}()
	return nil
}

func showRegistration(ctx context.Context, client *clientv3.Client) error {
	var sellers *clientv3.GetResponse
	err := retry(ctx, func(ctx context.Context) (err error) {
		sellers, err = client.Get(ctx, sellersPrefix, clientv3.WithPrefix())
		return err
	})
	if err != nil {
		return err
	}
	registered, stopKeepAlives := context.WithCancel(ctx)
	defer stopKeepAlives()
	if err := register(registered, client, sellersPrefix+"one"); err != nil {
		return err
	}
	// The watch starts right after the revision of the read, so it misses no change.
	changes := client.Watch(ctx, sellersPrefix, clientv3.WithPrefix(), clientv3.WithRev(sellers.Header.Revision+1))
	for response := range changes {
		// A resumed watch misses no change. But after rpctypes.ErrCompacted, its next revision has left the history.
		// A service would then read the keys again, and start a new watch.
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			fmt.Println("watch:", event.Type, string(event.Kv.Key))
			if event.Type == clientv3.EventTypeDelete {
				return nil
			}
			// Acts like a crash, so that the lease expires. client.Revoke would delete the key at once.
			stopKeepAlives()
		}
	}
	return ctx.Err()
}
