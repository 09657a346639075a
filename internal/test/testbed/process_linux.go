package testbed

import "syscall"

// killWithParent makes the kernel kill the process if the test binary dies first.
func killWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
