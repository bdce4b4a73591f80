// Package steps is what the clients here share: a line for each step that held, and the end at the first that does not.
package steps

import (
	"bufio"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Wait is longer than an election on a busy machine.
const Wait = 20 * time.Second

// A client that hangs ends after this long and says where it was: not every call takes a context.
func init() {
	time.AfterFunc(8*Wait, func() {
		debug.SetTraceback("all")
		panic("it hangs")
	})
}

// Check prints the step, or ends the program with what was seen.
func Check(step string, holds bool, seen any) {
	Expect(step, holds, seen)
	fmt.Println("ok", step)
}

// Expect is Check for what is only part of a step.
func Expect(what string, holds bool, seen any) {
	if !holds {
		fmt.Fprintf(os.Stderr, "%s: %v\n", what, seen)
		os.Exit(1)
	}
}

// Must is Check for a call that gives a value.
func Must[T any](step string) func(T, error) T {
	return func(value T, err error) T {
		Check(step, err == nil, err)
		return value
	}
}

// Get is Expect for a call that gives a value.
func Get[T any](value T, err error) T {
	Expect(fmt.Sprintf("%T", value), err == nil, err)
	return value
}

// Connect makes a client of these endpoints.
func Connect(endpoints ...string) *clientv3.Client {
	return Must[*clientv3.Client]("connect to " + strings.Join(endpoints, ","))(
		clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: Wait}))
}

// LoseTheFirstMember returns when the test has killed that member.
func LoseTheFirstMember() {
	fmt.Println("lose the first member")
	_, err := bufio.NewReader(os.Stdin).ReadString('\n')
	Check("a member is lost", err == nil, err)
}
