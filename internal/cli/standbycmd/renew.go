package standbycmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// renewLogin runs `standby create --login-only`.
func (s *standbyCreation) renewLogin(cmd *cobra.Command, c *command.Cluster, name string) error {
	allowed := []string{"login-only", "source", "source-config", "execute", "no-wait", "output"}
	var other string
	cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
		if f.Changed && !slices.Contains(allowed, f.Name) {
			other = f.Name
		}
	})
	switch {
	case other != "":
		return command.UsageErrorf("--login-only excludes --%s", other)
	case s.source == "" && s.sourceConfig == "":
		return command.UsageErrorf("--login-only needs --source-config or --source")
	}
	return withStandby(cmd.Context(), c, func(ctx context.Context, standby *standbyctl.Cluster) error {
		return s.storeLogin(ctx, standby, name)
	})
}

func (s *standbyCreation) storeLogin(ctx context.Context, standby *standbyctl.Cluster, name string) error {
	status, err := standby.Status(ctx, name)
	if err != nil {
		return err
	}
	s.storedSource = status.Source
	req := standbyop.CreateRequest{Standby: mirror.Standby{Name: name}, Execute: s.execute}
	if req.Standby.Client, err = s.client(); err != nil {
		return err
	}
	plan, err := standby.Login(ctx, req)
	if err != nil {
		return withProblems(s.h, err)
	}
	if !s.execute {
		defer s.h.PrintDryRun()
	}
	if !s.form.IsText() {
		return s.form.Print(s.h.Out, []standbyop.CreatePlan{plan})
	}
	fmt.Fprintf(s.h.Out, "%s the login of standby %s to %s\n", tense(s.execute, "store", "stored"), name, s.source)
	return nil
}
