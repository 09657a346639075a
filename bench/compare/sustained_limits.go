package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// This file creates a disk with the limits of a cloud volume. It needs root, and cgroup v1 of Linux.
//
//	file system ─▶ upper loop device ─▶ limits ─▶ lower loop device ─▶ image file
//
// The kernel applies a device's limits before it merges requests, so it would count each block of an
// ext4 commit as an operation. A volume counts merged requests, and the upper device merges them.

// limits holds a disk's rates per second, which apply to reads and to writes separately. 0 is no limit.
type limits struct{ bytes, operations int }

// formatCommands has the command that creates each file system. A discard would make holes in the image, and lazy
// initialization would write during the runs.
var formatCommands = map[string][]string{
	"ext4": {"mkfs.ext4", "-q", "-m", "0", "-T", "largefile", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0"},
	"xfs":  {"mkfs.xfs", "-q", "-K"},
}

// withLimitedDisk calls use with a new file system of the given size, whose image and mount point are in
// dir, and then removes it. The set-up's limits hold for the processes of the disk's limiter.
func withLimitedDisk(ctx context.Context, dir string, size int64, s setup, use func(disk) error) (err error) {
	limiter, err := newCgroup("blkio")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, limiter.remove()) }()
	lower, err := attachImage(ctx, filepath.Join(dir, "image"), size)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, detach(lower)) }()
	upper, err := attach(lower)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, detach(upper)) }()

	format := formatCommands[s.fileSystem]
	if _, err := runToEnd(format[0], append(slices.Clip(format[1:]), upper)...); err != nil {
		return err
	}
	mountPoint := filepath.Join(dir, "limited")
	if err := os.Mkdir(mountPoint, 0o755); err != nil {
		return err
	}
	if _, err := runToEnd("mount", upper, mountPoint); err != nil {
		return err
	}
	defer func() {
		_, unmounting := runToEnd("umount", mountPoint)
		err = errors.Join(err, unmounting)
	}()
	d, err := diskOf(mountPoint)
	if err != nil {
		return err
	}

	d.limiter = limiter
	// XFS writes its log from the kernel's shared workers. The disk's counters show whether the total is within the limits.
	if s.fileSystem == "ext4" {
		if err := chargeCommits(limiter, upper); err != nil {
			return err
		}
	}
	lift := sync.OnceValue(func() error { return limits{}.apply(limiter, lower) })
	defer func() { err = errors.Join(err, lift()) }()
	if err := s.limits.apply(limiter, lower); err != nil {
		return err
	}
	// An interrupt must not wait for a sync of gigabytes at the limited rate.
	defer context.AfterFunc(ctx, func() { _ = lift() })() // the deferred call above reports the error
	return use(d)
}

// attachImage returns a new loop device of the given size. Its image is unlinked, so detaching frees it.
func attachImage(ctx context.Context, image string, size int64) (device string, err error) {
	defer os.Remove(image)

	// With blocks that are merely allocated, each flush would also commit the outer file system's journal.
	const blockBytes = 8 << 20
	write := exec.CommandContext(ctx, "dd", "if=/dev/zero", "of="+image, "oflag=direct", "conv=fsync",
		fmt.Sprint("bs=", blockBytes), fmt.Sprint("count=", size/blockBytes))
	if text, err := write.CombinedOutput(); err != nil {
		return "", fmt.Errorf("writing the disk image: %w\n%s", err, text)
	}
	return attach(image)
}

func attach(file string) (device string, err error) {
	return runToEnd("losetup", "--find", "--show", "--direct-io=on", file)
}

func detach(device string) error {
	_, err := runToEnd("losetup", "--detach", device)
	return err
}

// chargeCommits moves the kernel thread that writes the ext4 journal of a device into a cgroup, so that the commits
// count against the cgroup's limits. The thread ends when the device is unmounted.
func chargeCommits(limiter cgroup, device string) error {
	thread, err := os.ReadFile(filepath.Join("/sys/fs/ext4", filepath.Base(device), "journal_task"))
	if err != nil {
		return err
	}
	return limiter.set("tasks", strings.TrimSpace(string(thread)))
}

// apply sets the limits of a device for the processes of a cgroup.
func (l limits) apply(limiter cgroup, device string) error {
	number, err := os.ReadFile(filepath.Join("/sys/block", filepath.Base(device), "dev"))
	if err != nil {
		return err
	}
	set := func(name string, limit int) error {
		return limiter.set("blkio.throttle."+name, strings.TrimSpace(string(number)), limit)
	}
	return errors.Join(
		set("read_bps_device", l.bytes),
		set("write_bps_device", l.bytes),
		set("read_iops_device", l.operations),
		set("write_iops_device", l.operations),
	)
}

// runToEnd runs a program and returns what it prints. It has no context, because a device that a
// killed program had half created or removed would stay behind.
func runToEnd(program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	var messages strings.Builder
	cmd.Stderr = &messages
	text, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", program, err, &messages)
	}
	return strings.TrimSpace(string(text)), nil
}
