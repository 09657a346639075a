// Command turnover is an example application of package streams. It joins orders with a table of products,
// and writes the turnover of each category for each minute. Orders that it cannot process go to a dead letter
// topic, and the totals so far are served over HTTP.
//
// Start a broker, create the topics, and run the application:
//
//	for topic in products orders turnover rejected-orders; do ottla topic create $topic; done
//	go run ./examples/turnover
//
// Then write a product and an order. The minute's result appears once it has passed:
//
//	echo '{"id": "tea", "category": "drinks", "price": 4}' | ottla produce products -i json --key '{id}'
//	echo '{"product": "tea", "quantity": 3}' | ottla produce orders
//	curl localhost:8080/totals/drinks
//	ottla consume turnover
//
// To share the work, start more instances with their own -http and -state.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/streams"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "turnover:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, stdout io.Writer) error {
	flags := flag.NewFlagSet("turnover", flag.ExitOnError)
	brokers := flags.String("b", "localhost:9092", "bootstrap brokers, separated by commas")
	address := flags.String("http", "localhost:8080", "address of the HTTP server")
	state := flags.String("state", "", "state directory (default: in the user's cache directory)")
	toEnd := flags.Bool("to-end", false, "process the existing orders, close all windows, and exit")
	diagram := flags.Bool("diagram", false, "print the topology as a Mermaid flowchart, and exit")
	reset := flags.Bool("reset", false, "delete the application's offsets and state, and exit")
	_ = flags.Parse(args) // it exits on an error

	p := newProgram()
	cfg := streams.Config{
		ID: "turnover", Client: []kgo.Opt{kgo.SeedBrokers(strings.Split(*brokers, ",")...)}, StateDir: *state,
		Idle: 5 * time.Second, ToEnd: *toEnd,
	}
	switch {
	case *diagram:
		chart, err := p.builder.Diagram()
		fmt.Fprint(stdout, chart)
		return err
	case *reset:
		deleted, err := streams.Reset(ctx, cfg)
		for _, topic := range deleted {
			fmt.Fprintln(stdout, "deleted", topic)
		}
		return err
	}

	listener, err := net.Listen("tcp", *address)
	if err != nil {
		return err
	}
	defer listener.Close()
	cfg.Address = listener.Addr().String()
	app, err := streams.New(p.builder, cfg)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: p.handler(app.State()), ReadHeaderTimeout: 10 * time.Second}
	defer server.Close()
	go func() { _ = server.Serve(listener) }()
	return app.Run(ctx)
}

// handler serves the total of a category, or redirects to the instance that has it.
func (p *program) handler(state *streams.State) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /totals/{category}", func(w http.ResponseWriter, r *http.Request) {
		total, found, err := p.totals.Get(state, r.PathValue("category"))
		elsewhere, _ := errors.AsType[*streams.NotLocalError](err)
		switch {
		case elsewhere != nil && elsewhere.Address != "":
			http.Redirect(w, r, "http://"+elsewhere.Address+r.URL.EscapedPath(), http.StatusTemporaryRedirect)
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		case !found:
			http.NotFound(w, r)
		default:
			fmt.Fprintln(w, total)
		}
	})
	return mux
}
