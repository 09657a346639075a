package topics

import (
	"cmp"
	"errors"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	kafkaconfig "ottla.dev/ottla/internal/kafka/config"
)

type config kmsg.DescribeConfigsResponseResourceConfig

// readConfigs returns the topic's configs, its own first: Kafka numbers the sources in the order of
// precedence.
func (t *topic) readConfigs() (configs []config, err error) {
	query := admin.ConfigQuery{Synonyms: true, Documentation: true}
	described, err := admin.ConfigsOf(t.r.Ctx, t.r.Kafka, query, admin.TopicResource(t.Name))
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return nil, web.Errorf(http.StatusForbidden, "reading configs requires DESCRIBE_CONFIGS on topic %s", t.Name)
	}
	if err != nil {
		return nil, err
	}
	for _, c := range described.Entries {
		configs = append(configs, config(c))
	}
	slices.SortFunc(configs, func(a, b config) int {
		return cmp.Or(cmp.Compare(a.Source, b.Source), cmp.Compare(a.Name, b.Name))
	})
	return configs, nil
}

func (c config) own() bool { return c.Source == kmsg.ConfigSourceDynamicTopicConfig }

func (c config) source() string {
	return cmp.Or(map[kmsg.ConfigSource]string{
		kmsg.ConfigSourceDynamicTopicConfig:         "Topic",
		kmsg.ConfigSourceDynamicBrokerConfig:        "Broker",
		kmsg.ConfigSourceDynamicDefaultBrokerConfig: "Cluster",
		kmsg.ConfigSourceStaticBrokerConfig:         "Broker's file",
	}[c.Source], "Default")
}

func text(s *string) string { return *cmp.Or(s, new(string)) }

// doc returns the broker's explanation. That of Apache Kafka contains HTML tags, which are left out.
func (c config) doc() string {
	return strings.NewReplacer(
		"<code>", "`", "</code>", "`",
		"<p>", " ", "</p>", " ", "<br>", " ",
		"<b>", "", "</b>", "", "<i>", "", "</i>", "",
		"<ul>", " ", "</ul>", " ", "<li>", " ", "</li>", " ",
		`<a href="#compaction">`, "", "</a>", "",
	).Replace(text(c.Documentation))
}

// configValue shows a value, and what a number of milliseconds or bytes means.
func configValue(name, value string) ui.Node {
	n, err := strconv.ParseInt(value, 10, 64)
	meaning := ""
	switch {
	case value == "":
		return ui.Muted("empty")
	case err != nil:
	case n == math.MaxInt64, n == -1 && strings.HasPrefix(name, "retention."):
		meaning = "unlimited"
	case strings.HasSuffix(name, ".ms") && n >= 1000 && n < 1<<43: // more would overflow a Duration
		meaning = ui.Duration(time.Duration(n) * time.Millisecond)
	case strings.HasSuffix(name, ".bytes") && n >= 1000:
		meaning = ui.Bytes(n)
	}
	return []ui.Node{ui.Mono(value), ui.If(meaning != "", " ", ui.Muted("(", meaning, ")"))}
}

func (t *topic) configs() (*ui.Page, error) {
	configs, err := t.readConfigs()
	if err != nil {
		return t.page(0, ui.Error(err)), nil
	}
	denied := t.denied(kmsg.ACLOperationAlterConfigs)
	return t.page(0, ui.Table[config]{
		Label: "configs",
		URL:   t.r.URL,
		Rows:  configs,
		Text:  func(c config) string { return c.Name + " " + c.doc() },
		Columns: []ui.Column[config]{
			{
				Title:   "Config",
				Compare: ui.By(func(c config) string { return c.Name }),
				Cell:    func(c config) ui.Node { return ui.Mono(c.Name) },
			},
			{Title: "Value", Cell: func(c config) ui.Node { return configValue(c.Name, text(c.Value)) }},
			{Title: "Source", Wide: true, Compare: ui.By(config.source), Cell: func(c config) ui.Node {
				if c.own() {
					return ui.Badge(ui.Info, c.source())
				}
				return ui.Muted(c.source())
			}},
			{
				Title: "Explanation",
				Wide:  true,
				Wrap:  true,
				Cell:  func(c config) ui.Node { return ui.Muted(ui.Prose(c.doc())) },
			},
			{Cell: func(c config) ui.Node {
				return ui.Button{Label: "Edit", Small: true, Href: t.path("configs", c.Name), Disabled: denied}
			}},
		},
	}), nil
}

func (t *topic) config() (config, []ui.Ref, error) {
	configs, err := t.readConfigs()
	i := slices.IndexFunc(configs, func(c config) bool { return c.Name == t.r.Name("config") })
	if i < 0 {
		return config{}, nil, cmp.Or(err,
			web.Errorf(http.StatusNotFound, "topics have no config %s", t.r.Name("config")))
	}
	return configs[i], append(crumbs(t.Name), ui.Ref{Label: "Configs", Href: t.path("configs")}), nil
}

func (t *topic) configForm() (*ui.Form, error) {
	c, above, err := t.config()
	f := &ui.Form{
		Title:  "Edit " + c.Name,
		Crumbs: above,
		Fields: []ui.Field{{Name: "value", Label: "Value", Value: text(c.Value), Help: ui.Prose(c.doc())}},
	}
	if c.own() {
		f.Fields = append(f.Fields, ui.Field{
			Name:  "remove",
			Type:  "checkbox",
			Label: "Remove the topic's value, and use that of the brokers",
		})
	}
	return f, err
}

func (t *topic) planConfig() (*web.Plan, error) {
	c, above, err := t.config()
	if err != nil {
		return nil, err
	}
	value := kafkaconfig.WithoutUnit(c.Name, t.r.Value("value"))
	change := kadm.AlterConfig{Name: c.Name, Value: &value}
	flags := []string{"-c", c.Name + "=" + value}
	after := configValue(c.Name, value)
	if t.r.Value("remove") != "" {
		change = kadm.AlterConfig{Op: kadm.DeleteConfig, Name: c.Name}
		flags = []string{"--delete-config", c.Name}
		after = "the default"

		// The synonyms are in the order of precedence, and the first is the topic's own value.
		if len(c.ConfigSynonyms) > 1 {
			inherited := c.ConfigSynonyms[1]
			after = []ui.Node{configValue(inherited.Name, text(inherited.Value)), ui.Muted(" from ", inherited.Name)}
		}
	}

	resource := admin.TopicResource(t.Name)
	err = admin.AlterConfigsOf(t.r.Ctx, t.r.Kafka, admin.AlterOptions{ValidateOnly: true}, resource, change)
	if err != nil {
		return nil, err
	}

	plan := &web.Plan{
		Title:   "Change " + c.Name + " of " + t.Name,
		Crumbs:  above,
		Command: t.r.CommandOn("topic alter", []string{t.Name}, flags...),
		Button:  "Change config",
		Done:    "Changed " + c.Name + ".",
		Preview: ui.Facts("Before", configValue(c.Name, text(c.Value)), "After", after),
		Apply: func() error {
			err := admin.AlterConfigsOf(t.r.Ctx, t.r.Kafka, admin.AlterOptions{}, resource, change)
			t.r.Settle(func() bool {
				now, _, failed := t.config()
				if err != nil || failed != nil {
					return true // there is nothing to wait for
				}
				if change.Value == nil {
					return !now.own()
				}
				return now.own() && text(now.Value) == value
			})
			return err
		},
	}
	changes := []kadm.AlterConfig{change}
	plan.WithFindings(t.r.Admin.ConfigFindings(t.r.Ctx, resource, changes))
	return t.guard(admin.TopicChange{Configs: changes}, plan)
}
