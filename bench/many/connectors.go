package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
)

func (r *run) measureSinks(ctx context.Context) error {
	return r.measureConnectors(ctx, r.sink)
}

func (r *run) measureSources(ctx context.Context) error {
	return r.measureConnectors(ctx, `{"connector.class": "FileStreamSource", "file": %q, "topic": %q}`)
}

// measureConnectors takes a config with placeholders for a file and a topic.
func (r *run) measureConnectors(ctx context.Context, config string) (err error) {
	r.service, err = r.Serve(ctx, r.dir, "sh", "-c",
		`exec "$0" connect worker -b "$1" --set "ottla.connect.allowed.paths=$2" --set "listeners=http://$3"`,
		r.program, r.broker.Addr, r.dir)
	if err != nil {
		return err
	}
	if err := r.await(ctx, "/connectors", func(string) bool { return true }); err != nil {
		return err
	}
	for i := range r.connectors {
		file := filepath.Join(r.dir, fmt.Sprint("file", i))
		if err := os.WriteFile(file, []byte("a line\n"), 0o600); err != nil {
			return err
		}
		path := fmt.Sprintf("/connectors/c%d/config", i)
		if _, err := r.call(ctx, http.MethodPut, path, fmt.Sprintf(config, file, input(i))); err != nil {
			return err
		}
	}
	err = r.await(ctx, "/connectors?expand=status", func(page string) bool {
		return strings.Count(page, `"RUNNING"`) == 2*r.connectors // each connector, and its task
	})
	if err != nil || r.idle == 0 {
		return err
	}
	return r.measureIdle(ctx)
}
