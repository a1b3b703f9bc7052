// go-redis, as Debian 12 has it, on the node at $NODE.
package main

import (
	"fmt"
	"os"
	"time"

	"gopkg.in/redis.v5"
)

func expect(got, expected interface{}) {
	if got != expected {
		panic(fmt.Sprint("expected ", expected, ", got ", got))
	}
}

func main() {
	store := redis.NewClient(&redis.Options{Addr: os.Getenv("NODE")})
	expect(store.Ping().Val(), "PONG")
	expect(store.Get("absent").Err(), redis.Nil)
	for at := 0; at < 50; at++ {
		expect(store.SetNX(fmt.Sprint("k", at), at, time.Minute).Val(), true)
	}
	expect(store.TTL("k1").Val() > 0, true)
	scanned := 0
	for keys := store.Scan(0, "k*", 7).Iterator(); keys.Next(); {
		scanned++
	}
	expect(scanned, 50)
	for changed, expected := range map[string]error{"k0": redis.TxFailedErr, "k1": nil} {
		expect(store.Watch(func(guarded *redis.Tx) error {
			store.Incr(changed)
			_, err := guarded.Pipelined(func(queue *redis.Pipeline) error { return queue.Incr("n").Err() })
			return err
		}, "k0"), expected)
	}
	expect(store.Get("n").Val(), "1")
	store.Set("done", "yes", 0)
}
