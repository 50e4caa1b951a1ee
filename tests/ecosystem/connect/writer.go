// Appends numbers to a list, or to LISTS of them in turn, with the client of an example, and goes on after errors.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"
)

const (
	numbersMax = 10_000
	interval   = 40 * time.Millisecond
)

func main() {
	lists, _ := strconv.Atoi(os.Getenv("LISTS"))
	for number := range numbersMax {
		key := os.Getenv("KEY")
		if lists > 0 {
			key = fmt.Sprintf("%s:%d", key, number%lists)
		}
		if err := client.RPush(context.Background(), key, number).Err(); err != nil {
			fmt.Fprintln(os.Stderr, err)
		} else {
			fmt.Println("acknowledged", number)
		}
		time.Sleep(interval)
	}
}
