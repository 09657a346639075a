package node

import (
	"context"
	"net/http"
	"strings"

	"ottla.dev/ottla/internal/broker/schemacheck"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/controller"
)

// startSchemaChecker sets up the schema validation of a broker. ctx is the context of the node's components.
func (n *Node) startSchemaChecker(ctx context.Context) {
	n.schemas = schemacheck.New(ctx, schemacheck.Config{
		Registry: schemacheck.Configured(n.cfg.Settings, n.cfg.FS),
		Enabled: func() bool {
			return !strings.EqualFold(n.settings().String(config.EnableSchemaIDValidation), "none")
		},
		Rules:   func() []config.SchemaRule { return controller.SchemaRules(n.Image()) },
		Metrics: n.metrics,
		Log:     n.log(apiLogger),
	})
	n.maintainSchemas(ctx)
}

func (n *Node) maintainSchemas(ctx context.Context) {
	n.runAfter(ctx, schemacheck.MaintainInterval, func() {
		n.schemas.Maintain()
		n.maintainSchemas(ctx)
	})
}

// SetSchemaRegistry gives a broker the registry in its process. Schema validation uses that registry unless
// confluent.schema.registry.url is set.
func (n *Node) SetSchemaRegistry(transport http.RoundTripper) {
	n.schemas.SetDefault(schemacheck.InProcess(transport))
}
