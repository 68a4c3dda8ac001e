// The stock Go client against one endpoint: one line per check, exit code 1 at the first failure.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast-client-check/dial"
)

const prefix = "clients/go/"

// A check says what is not as it should be, or why it was skipped. Its name is the same with the other clients.
var checks = []struct {
	name string
	run  func(context.Context, *clientv3.Client) error
}{
	{"put", put}, {"range", ranges}, {"stream", stream}, {"txn", txn}, {"watch", watch}, {"delete", del},
	{"lease", lease}, {"compaction", compaction}, {"lock", lock}, {"election", election},
	{"status", status}, {"hash", hash}, {"snapshot", snapshot}, {"defragment", defragment},
	{"move-leader", moveLeader}, {"alarms", alarms}, {"members", members}, {"users", users},
}

type skipped struct{ error }

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: go run . <endpoint>, e.g. 127.0.0.1:2379")
		os.Exit(2)
	}
	client, err := connect(os.Args[1], "", "")
	if err != nil {
		fmt.Fprintln(os.Stderr, "FAIL connect:", err)
		os.Exit(1)
	}
	defer client.Close()
	for _, check := range checks {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		err := check.run(ctx, client)
		cancel()
		if reason := (skipped{}); errors.As(err, &reason) {
			fmt.Printf("skip %s: %v\n", check.name, reason)
		} else if err != nil {
			fmt.Fprintf(os.Stderr, "FAIL %s: %v\n", check.name, err)
			os.Exit(1)
		} else {
			fmt.Println("ok", check.name)
		}
	}
}

// A client of one endpoint, with a user's name where the server asks for it.
func connect(endpoint, username, password string) (*clientv3.Client, error) {
	return dial.New(clientv3.Config{
		Endpoints: []string{endpoint}, DialTimeout: 5 * time.Second, Username: username, Password: password,
	})
}

func expect(holds bool, what string, got any) error {
	if holds {
		return nil
	}
	return fmt.Errorf("%s: got %v", what, got)
}
