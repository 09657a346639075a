package process

import (
	"os/exec"
	"syscall"
)

// DieWithParent makes the kernel kill the process of cmd if this process ends first, even by a panic.
func DieWithParent(cmd *exec.Cmd) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
}
