package servecmd

import "os/exec"

// exitWithParent does nothing: macOS has no parent-death signal.
func exitWithParent(*exec.Cmd) {}
