package connectors

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/text/secret"
)

type property = restclient.Property

// definition is the config definition of a connector's class.
type definition []property

func validate(ctx context.Context, worker restclient.Connect, config map[string]string) (definition, error) {
	result, err := worker.Validate(ctx, config, false)
	return result.Configs, err
}

// define returns the definition of a class. It validates a config without properties, because only
// that request reports the allowed values. Kafka Connect rejects a sink's config without topics.
//
// name is that of an existing connector, or "". It selects the runtime for a class that both have.
func define(ctx context.Context, worker restclient.Connect, class, name string) (definition, error) {
	config := map[string]string{"connector.class": class}
	if name != "" {
		config["name"] = name
	}
	def, err := validate(ctx, worker, config)
	if err != nil && web.Status(err) != http.StatusForbidden {
		config["topics"] = "topic"
		def, err = validate(ctx, worker, config)
	}
	return def, err
}

// masked returns a config in which secrets are hidden: passwords, properties that are named like one,
// and the passwords within URLs.
func (d definition) masked(config map[string]string) map[string]string {
	var types connect.ConfigDef
	for _, p := range d {
		types = append(types, connect.Property{Name: p.Definition.Name, Type: connect.PropertyType(p.Definition.Type)})
	}
	shown := make(map[string]string, len(config))
	for name, value := range config {
		p, _ := types.Lookup(name)
		shown[name] = secret.Shown(name, value, p.Type == connect.PropertyPassword)
	}
	return shown
}

// title returns the name of a plugin for people, such as "FileStreamSink".
func title(class string) string {
	return cmp.Or(strings.TrimSuffix(class[strings.LastIndexByte(class, '.')+1:], "Connector"), class)
}
