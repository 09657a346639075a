package topics

import (
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/configs"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
)

func (t *topic) configEditor() configs.Editor {
	return configs.Editor{
		Request:  t.r,
		Resource: admin.TopicResource(t.Name),
		Noun:     "topic",
		Path:     t.path("configs"),
		Crumbs:   crumbs(t.Name),
	}
}

func (t *topic) configs() (*ui.Page, error) {
	return t.page(0, t.configEditor().Table(t.denied(kmsg.ACLOperationAlterConfigs))), nil
}

func (t *topic) configForm() (*ui.Form, error) { return t.configEditor().Form() }

func (t *topic) planConfig() (*web.Plan, error) {
	plan, change, err := t.configEditor().Plan()
	if err != nil {
		return nil, err
	}
	flags := []string{"--delete-config", change.Name}
	if change.Value != nil {
		flags = []string{"-c", change.Name + "=" + *change.Value}
	}
	plan.Command = t.r.CommandOn("topic alter", []string{t.Name}, flags...)
	return t.guard(admin.TopicChange{Configs: []kadm.AlterConfig{change}}, plan)
}
