// go-redis with a user, a password and TLS. `run` has made the user ann, who may use keys named ann:...
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

func check(name string, body func() error) {
	if err := body(); err != nil {
		fmt.Printf("FAILED go-redis %s %s: %v\n", redis.Version(), name, err)
		return
	}
	fmt.Printf("ok go-redis %s %s\n", redis.Version(), name)
}

const password = "p@ss:w/rd"

// fails returns an error unless err has these words.
func fails(err error, words string) error {
	if err == nil || !strings.Contains(err.Error(), words) {
		return fmt.Errorf("%v has no %q", err, words)
	}
	return nil
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	ports := strings.Fields(os.Getenv("QUORATE_PORTS"))
	pem, err := os.ReadFile(os.Getenv("QUORATE_CA"))
	if err != nil {
		panic(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	connect := func(port, user, word string) *redis.Client {
		return redis.NewClient(&redis.Options{
			Addr: "localhost:" + port, Username: user, Password: word,
			TLSConfig: &tls.Config{RootCAs: roots}, MaxRetries: -1,
		})
	}

	check("values, a pipeline and a transaction at each node", func() error {
		for _, port := range ports {
			c := connect(port, "ann", password)
			defer c.Close()
			if err := c.Set(ctx, "ann:go", port, time.Minute).Err(); err != nil {
				return err
			}
			if got, err := c.Get(ctx, "ann:go").Result(); err != nil || got != port {
				return fmt.Errorf("%q, %v", got, err)
			}
			if _, err := c.Get(ctx, "ann:nobody").Result(); !errors.Is(err, redis.Nil) {
				return fmt.Errorf("%v is not nil", err)
			}
			fill := func(pipe redis.Pipeliner) error {
				pipe.Set(ctx, "ann:{go}n", 1, 0)
				pipe.Incr(ctx, "ann:{go}n")
				return nil
			}
			for _, run := range []func(context.Context, func(redis.Pipeliner) error) ([]redis.Cmder, error){
				c.Pipelined, c.TxPipelined,
			} {
				answers, err := run(ctx, fill)
				if err != nil || answers[1].(*redis.IntCmd).Val() != 2 {
					return fmt.Errorf("%v, %v", answers, err)
				}
			}
		}
		return nil
	})
	check("what it may not do", func() error {
		c := connect(ports[0], "ann", password)
		defer c.Close()
		if err := fails(c.Get(ctx, "other").Err(), "NOPERM"); err != nil {
			return err
		}
		wrong := connect(ports[0], "ann", "wrong")
		defer wrong.Close()
		return fails(wrong.Ping(ctx).Err(), "WRONGPASS")
	})
	check("a URL", func() error {
		options, err := redis.ParseURL("rediss://ann:p%40ss%3Aw%2Frd@localhost:" + ports[1] + "/1")
		if err != nil {
			return err
		}
		options.TLSConfig.RootCAs = roots
		c := redis.NewClient(options)
		defer c.Close()
		return c.Set(ctx, "ann:go", "x", 0).Err()
	})
}
