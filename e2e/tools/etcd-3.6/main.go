// Command etcd-3.6 is the oldest etcd 3.6 with which Quorate forms a mixed cluster.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
