// Command etcd-3.5 is the oldest etcd with which Quorate forms a mixed cluster.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
