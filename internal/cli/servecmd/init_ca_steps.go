package servecmd

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/text/human"
)

// This file tells the operator what a stage of --replace-ca has written, and what to do next.

func (c *initCommand) stageCommand(stage string) string {
	return fmt.Sprintf("%s init %s --replace-ca %s", c.Name(), human.ShellWord(c.dir), stage)
}

func (s *caStage) printEdited(state string) {
	for _, path := range s.edited {
		fmt.Fprintf(s.Out, "%s: %s\n", path, state)
	}
}

// copyStep returns the step that takes a file of each node to its host. With ca.pem go the node's other truststores.
func (s *caStage) copyStep(name string) string {
	step := "Replace these files on each node that runs from a copy. Nodes load " + name + " without a restart."
	for _, n := range s.plan.Nodes {
		step += fmt.Sprintf("\n       %s to %s", s.path(n.name(), name), n.Host)
		for _, path := range s.edited {
			if name == caFile && filepath.Dir(path) == s.path(n.name()) && filepath.Base(path) != caFile {
				step += fmt.Sprintf("\n       %s to %s; then restart the node, and one node at a time", path, n.Host)
			}
		}
	}
	return step
}

// clientsStep returns the step that takes the stage's CAs to all clients.
func (s *caStage) clientsStep(goal string) string {
	lines := []string{
		goal + ", which " + s.path(caFile) + " has:",
		fmt.Sprintf("for files from `%s app create`: %s FILE..., and restart the applications",
			s.Name(), s.stageCommand(s.next.Stage)),
		fmt.Sprintf("for a standby of this cluster: edit its login file in the same way, and run `%s standby create "+
			"NAME --login-only --source-config FILE --execute` there", s.Name()),
		"by hand: browsers, other truststores, connectors' configs, and services that run separately",
	}
	if slices.Contains(s.edited, s.path(scraper, caFile)) {
		lines = append(lines, "for Prometheus: copy "+s.path(scraper, caFile))
	}
	return strings.Join(lines, "\n       ")
}

func (s *caStage) printOldKey() {
	fmt.Fprint(s.Out, "\nUntil the last stage, anyone with the old CA's key can log in as a super user on the nodes' "+
		"own ports,\nand can pose as a node to clients and to the other nodes.\n")
}

func (s *caStage) printTrust() {
	fmt.Fprintf(s.Out, "%s: the new CA, %s\n", s.path(newCAFile), s.next.newCAs()[0].Subject)
	s.printEdited("trusts the old and the new CA")
	steps := []string{s.copyStep(caFile)}
	if s.before.Stage == stageIssue {
		steps = append(steps, "The nodes' certificates are from the old CA again. "+s.copyStep(keystoreFile))
	}
	s.printSteps(append(steps,
		s.clientsStep("Make every client trust both CAs"),
		"Run: "+s.stageCommand(stageIssue)+
			"\n     It checks the nodes, but not the clients. A client that lacks the new CA then cannot connect."))
	s.printOldKey()
}

func (s *caStage) printIssue() {
	for _, n := range s.plan.Nodes {
		fmt.Fprintf(s.Out, "%s: a certificate of the new CA\n", s.path(n.name(), keystoreFile))
	}
	s.printSteps([]string{
		s.copyStep(keystoreFile),
		"Check that the clients still connect. To go back to the old CA, run: " + s.stageCommand(stageTrust),
		"If you have issued other certificates with the old CA, replace them.",
		"Run: " + s.stageCommand(stageDrop),
	})
	s.printOldKey()
}

// printDrop gets the nodes that still have the old CA in a truststore.
func (s *caStage) printDrop(left []string) {
	s.printEdited("trusts the new CA, and not the old CA")
	confirm := "To confirm that the nodes have the files, run again: " + s.stageCommand(stageDrop)
	var steps []string
	switch {
	case s.offline:
		steps = []string{s.copyStep(caFile), "Connections with a certificate of the old CA stay open. To close them, " +
			"run without --offline: " + s.stageCommand(stageDrop)}
	case len(left) > 0:
		fmt.Fprintf(s.Out, "The running cluster denies the old CA, which is still in a truststore of:\n  %s\n",
			strings.Join(left, "\n  "))
		steps = []string{s.copyStep(caFile), confirm}
	default:
		fmt.Fprintln(s.Out, "The running cluster denies the old CA, and no node has it in a truststore.")
	}
	steps = append(steps, s.clientsStep("Anyone with the old key can pose as a node to a client that trusts the old "+
		"CA. Give every client only the new CA"))
	if old := s.next.oldCAs()[0]; !cert.Signed(old, old) {
		steps = append(steps, fmt.Sprintf("Have %s revoke the old CA. A client that trusts this issuer accepts the "+
			"old CA too.", old.Issuer))
	}
	s.printSteps(append(steps, "Replace all other copies of "+s.dir+". If the old key has leaked, check the users "+
		"and ACLs, and change the passwords."))
}
