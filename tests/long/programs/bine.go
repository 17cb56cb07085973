// Usage: bine CONTROL_ADDRESS. Publishes a web page, and removes its service at SIGINT.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/textproto"
	"os"
	"os/signal"

	"github.com/cretz/bine/control"
	"github.com/cretz/bine/tor"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, os.Interrupt)

	connection, err := textproto.Dial("tcp", os.Args[1])
	check(err)
	server := &tor.Tor{Control: control.NewConn(connection)}
	check(server.Control.Authenticate(""))
	// bine asks for the SOCKS port here, and connects to it only when the dialer is used.
	_, err = server.Dialer(context.Background(), nil)
	check(err)
	// Returns when an HSDir has accepted the descriptor.
	options := &tor.ListenConf{Version3: true, RemotePorts: []int{80}}
	onion, err := server.Listen(context.Background(), options)
	check(err)
	go http.Serve(onion, http.HandlerFunc(func(page http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(page, "hello from bine")
	}))
	fmt.Printf("published %s.onion\n", onion.ID)

	<-interrupts
	check(onion.Close())
}
