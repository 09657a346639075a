package host

import (
	"net/http"
	"strings"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/iceberg/catalog"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/sys/build"
)

// This file has the responses of a service that has never stored anything. They cover what probes, `ottla doctor` and
// the console request, so that looking at a node starts no service and creates no topic. Any other request is a use.

// The registry's error codes.
const (
	subjectNotFound = 40401
	schemaNotFound  = 40403
)

// unusedReply returns the response to a GET request, or false if it needs the service.
type unusedReply func(n local.Node, r *http.Request) (reply, bool)

func succeed(body any) (reply, bool) { return reply{http.StatusOK, body}, true }

func unusedHealth(_ local.Node, r *http.Request) (reply, bool) {
	if r.URL.Path != "/health" {
		return reply{}, false
	}
	return succeed(map[string]string{"status": "healthy", "message": "The service starts at its first use."})
}

func unusedWorker(n local.Node, r *http.Request) (reply, bool) {
	switch path := r.URL.Path; {
	case path == "/":
		return succeed(map[string]string{
			"version": build.Name(), "commit": "unknown", "kafka_cluster_id": n.Running.ClusterID().String(),
		})
	case path == "/connectors" && r.URL.Query().Has("expand"):
		return succeed(struct{}{})
	case path == "/connectors":
		return succeed([]string{})
	case path == "/iceberg/topics" && !catalogHasWork(n.Running.Image(), nil):
		return succeed([]string{})
	case strings.HasPrefix(path, "/iceberg/topics/") && !catalogHasWork(n.Running.Image(), nil):
		return succeed(catalog.Report{Tables: []catalog.TableReport{}})
	}
	return unusedHealth(n, r)
}

func unusedRegistry(n local.Node, r *http.Request) (reply, bool) {
	collection, rest, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	name, detail, _ := strings.Cut(rest, "/")
	switch {
	case r.URL.Path == "/":
		return succeed(struct{}{})
	case r.URL.Path == restclient.IdentityPath:
		return succeed(registry.Identity(n.Running.ClusterID().String()))
	case r.URL.Path == "/subjects":
		return succeed([]string{})
	case r.URL.Path == "/schemas/types": // the commands request it before they look up an ID
		return succeed([]string{"JSON", "PROTOBUF", "AVRO"})
	case collection == "subjects" && strings.HasPrefix(detail, "versions"):
		return errorReply(http.StatusNotFound, subjectNotFound, "Subject '"+name+"' not found."), true
	case collection == "schemas" && (name == "ids" || name == "guids") && detail != "":
		// Binary records can look as if they had a schema ID.
		id, _, _ := strings.Cut(detail, "/")
		return errorReply(http.StatusNotFound, schemaNotFound, "Schema "+id+" not found"), true
	}
	return unusedHealth(n, r)
}
