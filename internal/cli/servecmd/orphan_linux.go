package servecmd

import (
	"os/exec"
	"syscall"
)

// exitWithParent makes the kernel send SIGTERM to cmd when this process exits, even if it is
// killed. Linux sends the signal when the thread that started cmd exits, so that thread must
// outlive cmd.
func exitWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
}
