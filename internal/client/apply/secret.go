package apply

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/text/secret"
)

// The patterns are compiled on first use, so that they cost an idle node no memory.
var (
	// jaasWithoutSecret matches a JAAS line from which the references are removed, if only a user name is left.
	jaasWithoutSecret = pattern(`^[\w.]+\s+\w+(\s+(username="[^"]*"|\w+=(""|'')?))*\s*;$`)

	// frameworkProperty matches the properties that Connect itself defines for every connector.
	frameworkProperty = pattern(
		`^(connector\.class|connector\.plugin\.version|tasks\.max(\.enforce)?|topics(\.regex)?|` +
			`(key|value|header)\.converter(\.plugin\.version|\.schemas\.enable|\.schema\.registry\.url)?|` +
			`transforms|predicates|(transforms|predicates)\.[^.]+\.(type|predicate|negate|plugin\.version)|` +
			`errors\.(retry|tolerance|log|deadletterqueue)\b.*|topic\.creation\..*|config\.action\.reload|` +
			`exactly\.once\.support|transaction\.boundary(\.interval\.ms)?|offsets\.storage\.topic)$`)

	// nestedProperty splits the property of a converter, a transform or a predicate.
	nestedProperty = pattern(`^((?:key|value|header)\.converter|(?:transforms|predicates)\.[^.]+)\.(.+)$`)

	// clientProperty matches the tuning of a connector's own Kafka clients.
	clientProperty = pattern(`^(producer|consumer|admin)\.override\.` +
		`(.*\.(ms|bytes|size|records|type|reset|level|id|protocol|mechanism|servers|location)|acks|retries)$`)
)

func pattern(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}

// checkUnmasked rejects a wanted config that was copied from an output without secrets. Ottla's servers reject it too,
// but Kafka's would store the placeholder.
func (r *reader) checkUnmasked() (err error) {
	for _, config := range configsOf(r.want) {
		for _, name := range names(config) {
			err = cmp.Or(err, secret.CheckUnmasked(name, config[name].Text))
		}
	}
	return err
}

func configsOf(set *manifest.Set) []manifest.Config {
	configs := slices.Concat(slices.Collect(maps.Values(set.Brokers)), slices.Collect(maps.Values(set.Groups)))
	for _, topic := range set.Topics {
		configs = append(configs, topic.Config)
	}
	for _, connector := range set.Connectors {
		configs = append(configs, connector.Config)
	}
	return configs
}

// markBrokerSecrets keeps a plan from printing a wanted value such as a store's URL with a shared access signature.
func (r *reader) markBrokerSecrets() {
	for _, config := range r.want.Brokers {
		for name, value := range config {
			if secret.Contains(value.Text) || secret.Strict(name) && !secret.RevealsNothing(value.Text) {
				value.Secret = true
				config[name] = value
			}
		}
	}
}

// passwordType is the type of a secret in the definition of a plugin.
const passwordType = "PASSWORD"

// markSecrets marks the values of a connector's config that may be secret. In doubt they are: a value is public only if
// Connect or the plugin defines its property, and neither the type, the name nor the value suggests a secret.
func (c *Cluster) markSecrets(ctx context.Context, config manifest.Config) error {
	for name, value := range config {
		propertyType, err := c.propertyType(ctx, config, name)
		if err != nil {
			return err
		}
		value.Secret = value.Secret || isSecret(name, value.Text, propertyType)
		config[name] = value
	}
	return nil
}

func isSecret(name, value, propertyType string) bool {
	switch {
	case secret.RevealsNothing(value):
		return false
	case secret.Contains(value):
		return true
	case strings.HasSuffix(name, "jaas.config"):
		return !jaasWithoutSecret().MatchString(secret.WithoutReferences(value))
	case propertyType == "INT", propertyType == "LONG", propertyType == "SHORT", propertyType == "CLASS":
		return strings.HasSuffix(name, "pin")
	}
	return propertyType == "" || propertyType == passwordType || secret.Cautious(name)
}

// propertyType returns "" for a property that nothing defines.
func (c *Cluster) propertyType(ctx context.Context, config manifest.Config, name string) (string, error) {
	if frameworkProperty().MatchString(name) || clientProperty().MatchString(name) {
		return "STRING", nil
	}
	plugin := config[manifest.ClassKey].Text
	if parts := nestedProperty().FindStringSubmatch(name); parts != nil {
		plugin = cmp.Or(config[parts[1]].Text, config[parts[1]+".type"].Text)
		name = parts[2]
	}
	types, err := c.definition(ctx, plugin)
	return types[name], err
}

// definition returns the types of a plugin's properties, or nil if the worker does not reveal them.
func (c *Cluster) definition(ctx context.Context, plugin string) (map[string]string, error) {
	if types, known := c.definitions[plugin]; known || plugin == "" {
		return types, nil
	}
	properties, err := c.worker().Definitions(ctx, plugin)
	if err != nil && restclient.Status(err) == 0 {
		return nil, fmt.Errorf("plugin %s: %w", plugin, err)
	}
	types := map[string]string{}
	for _, property := range properties {
		types[property.Name] = property.Type
	}
	if c.definitions == nil {
		c.definitions = map[string]map[string]string{}
	}
	c.definitions[plugin] = types
	return types, nil
}

// redact removes all known secrets from an error, because a server may quote a value that it rejects.
func (r *Run) redact(err error) error {
	if r.redactor == nil {
		r.redactor = newRedactor(r.want, r.have.Set)
	}
	return admin.WithMessage(err, r.redactor(err.Error()))
}

func newRedactor(sets ...*manifest.Set) func(string) string {
	var secrets []string
	for _, set := range sets {
		for _, config := range configsOf(set) {
			for _, value := range config {
				if value.Secret {
					secrets = append(append(secrets, value.Text), secret.Within(value.Text)...)
				}
			}
		}
		for _, user := range set.Users {
			secrets = append(secrets, user.Password)
		}
	}
	return secret.Redactor(secrets)
}
