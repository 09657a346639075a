package connectors

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
)

// command returns an `ottla connect` command for the console's worker.
//
// It leaves out --url if the worker has the command's default address.
func command(r *web.Request, verb, operand string, flags ...string) string {
	if address := r.ConnectURL(); address != "" && address != "http://127.0.0.1:8083" {
		flags = append(flags, "--url", address)
	}
	if strings.HasPrefix(operand, "-") {
		return ui.Shell(slices.Concat([]string{"connect", verb}, flags, []string{"--", operand})...)
	}
	return ui.Shell(slices.Concat([]string{"connect", verb, operand}, flags)...)
}

// planAction plans the actions that lose nothing, and so need no confirmation.
func planAction(r *web.Request) (*web.Plan, error) {
	name := r.Name("name")
	verb := r.Name("action")
	a, ok := map[string]struct {
		title       string
		request     restclient.Action
		state, done string
	}{
		"pause":   {"Pause", restclient.Pause(), "PAUSED", "Paused"},
		"resume":  {"Resume", restclient.Resume(), "RUNNING", "Resumed"},
		"stop":    {"Stop", restclient.Stop(), "STOPPED", "Stopped"},
		"restart": {"Restart", restclient.Restart(false), "RUNNING", "Restarted"},
	}[verb]
	if !ok {
		return nil, web.Errorf(http.StatusNotFound, "unknown action %q", verb)
	}

	unit := "connector " + name
	flags := []string(nil)
	if task := r.Value("task"); task != "" && verb == "restart" {
		id, err := strconv.ParseUint(task, 10, 31)
		if err != nil {
			return nil, web.Errorf(http.StatusBadRequest, "invalid task ID %q", task)
		}
		a.request = restclient.RestartTask(uint(id))
		unit = "task " + task + " of " + name
		flags = []string{"--task", task}
	}

	return &web.Plan{
		Title:     a.title + " " + unit,
		Crumbs:    crumbs(name),
		Button:    a.title,
		Immediate: true,
		Command:   command(r, verb, name, flags...),
		Done:      a.done + " " + unit + ".",
		Apply: func() error {
			_, err := r.Connect().Act(r.Ctx, name, a.request)
			if err == nil {
				settle(r, name, a.state)
			}
			return err
		},
	}, nil
}

// settle waits briefly until the connector is in a state, because a worker responds before it has
// acted.
func settle(r *web.Request, name, state string) {
	r.Settle(func() bool {
		s, err := r.Connect().Status(r.Ctx, name)
		return err == nil && s.Connector.State == state
	})
}

func planDelete(r *web.Request) (*web.Plan, error) {
	s, err := r.Connect().Status(r.Ctx, r.Name("name"))
	effect := "This deletes the connector's config."
	if len(s.Tasks) > 0 {
		effect = "This stops " + ui.Count(len(s.Tasks), "task", "tasks") + " and deletes the connector's config."
	}
	plan := &web.Plan{
		Title:   "Delete connector " + s.Name,
		Crumbs:  crumbs(s.Name),
		Button:  "Delete connector",
		Danger:  true,
		Confirm: s.Name,
		Preview: ui.Notice(ui.Warn, effect,
			"Its topics and offsets stay, and so does what it has created in other systems."),
		Command: command(r, "delete", s.Name),
		Done:    "Deleted connector " + s.Name + ".",
		Next:    "/connectors",
		Apply: func() error {
			_, err := r.Connect().Act(r.Ctx, s.Name, restclient.Delete())
			return err
		},
	}
	config, _ := r.Connect().Config(r.Ctx, r.Name("name")) // a user may be allowed to delete it, but not to read it
	if slot := restclient.SlotOf(config); slot != "" {
		planSlot(r, plan, effect, slot)
	}
	return plan, err
}

// planSlot changes the plan for a connector with a replication slot. The slot stays unless the user follows the link.
func planSlot(r *web.Request, plan *web.Plan, effect, slot string) {
	name := r.Name("name")
	if r.Value("slot") != "drop" {
		plan.Preview = ui.Notice(ui.Warn, effect,
			"Its topics and offsets stay. So does replication slot "+slot+", which retains the database's WAL "+
				"without limit unless another connector continues from it. ",
			ui.Link(ui.Path("connectors", name, "delete")+"?slot=drop", "Drop the slot too"))
		plan.Button = "Delete connector and keep its slot"
		plan.Command = command(r, "delete", name, "--keep-slot")
		return
	}
	plan.Title += " and drop replication slot " + slot
	plan.Preview = ui.Notice(ui.Warn, effect,
		"Its topics stay. Without the slot, no connector can continue from its offsets.")
	plan.Button = "Delete connector and drop its slot"
	plan.Command = command(r, "delete", name, "--drop-slot")
	deleteConnector := plan.Apply
	plan.Apply = func() error {
		if _, err := r.Connect().DropSlot(r.Ctx, name); err != nil {
			return err
		}
		return deleteConnector()
	}
}

func planResetOffsets(r *web.Request) (*web.Plan, error) {
	name := r.Name("name")
	rows, err := offsets(r, name)
	return &web.Plan{
		Title:  "Reset the offsets of " + name,
		Crumbs: crumbs(name),
		Button: "Reset offsets",
		Danger: true,
		Preview: []ui.Node{
			ui.Notice(ui.Warn, "This deletes "+ui.Count(len(rows), "offset", "offsets")+".",
				"When the connector resumes, it starts from the beginning and may copy all records again."),
			ui.FirstRows("offsets", []string{"Partition", "Offset"}, rows),
		},
		Command: command(r, "offsets", name, "--reset", "--execute"),
		Done:    "Reset the offsets.",
		Next:    ui.Path("connectors", name, "offsets"),
		Apply: func() error {
			_, err := r.Connect().ResetOffsets(r.Ctx, name)
			return err
		},
	}, err
}
