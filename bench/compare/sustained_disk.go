package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"ottla.dev/ottla/internal/sys/retry"
)

// This file observes the disk of the sustained benchmark. It needs Linux.

// disk is a directory and the block device that holds it.
type disk struct {
	dir     string
	device  string // MAJOR:MINOR
	limiter cgroup // whose processes are subject to the disk's limits; empty if the disk has none
}

func diskOf(dir string) (disk, error) {
	var stat unix.Stat_t
	if err := unix.Stat(dir, &stat); err != nil {
		return disk{}, err
	}
	number := uint64(stat.Dev) //nolint:unconvert // the type differs by system
	d := disk{dir: dir, device: fmt.Sprintf("%d:%d", unix.Major(number), unix.Minor(number))}
	if _, err := d.counters(); err != nil {
		return d, fmt.Errorf("%s is not on a block device of Linux; set -disk: %w", dir, err)
	}
	return d, nil
}

// diskCounters holds a device's totals.
type diskCounters struct {
	ReadBytes, WrittenBytes, Writes, Flushes, Discards int64
}

func (c diskCounters) since(start diskCounters) diskCounters {
	return diskCounters{
		ReadBytes:    c.ReadBytes - start.ReadBytes,
		WrittenBytes: c.WrittenBytes - start.WrittenBytes,
		Writes:       c.Writes - start.Writes,
		Flushes:      c.Flushes - start.Flushes,
		Discards:     c.Discards - start.Discards,
	}
}

func (d disk) counters() (diskCounters, error) {
	// The fields are listed in Documentation/block/stat.rst of Linux.
	const (
		readSectors    = 2
		writes         = 4
		writtenSectors = 6
		discards       = 11
		flushes        = 15
		sectorBytes    = 512
	)
	text, err := os.ReadFile(filepath.Join("/sys/dev/block", d.device, "stat"))
	if err != nil {
		return diskCounters{}, err
	}
	var fields [flushes + 1]int64
	reader := strings.NewReader(string(text))
	for i := range fields {
		if _, err := fmt.Fscan(reader, &fields[i]); err != nil {
			return diskCounters{}, fmt.Errorf("counters of device %s: %w", d.device, err)
		}
	}
	return diskCounters{
		ReadBytes:    fields[readSectors] * sectorBytes,
		WrittenBytes: fields[writtenSectors] * sectorBytes,
		Writes:       fields[writes],
		Flushes:      fields[flushes],
		Discards:     fields[discards],
	}, nil
}

func (d disk) freeBytes() (int64, error) {
	var stat unix.Statfs_t
	err := unix.Statfs(d.dir, &stat)
	return int64(stat.Bavail) * int64(stat.Bsize), err //nolint:unconvert // the types differ by system
}

// settle writes all dirty pages back, and waits until the device has discarded the blocks of deleted files.
func (d disk) settle(ctx context.Context) error {
	const calm = 500 * time.Millisecond
	syscall.Sync()
	for previous := int64(-1); ; {
		now, err := d.counters()
		if err != nil || now.Discards == previous {
			return err
		}
		previous = now.Discards
		if err := retry.Sleep(ctx, calm); err != nil {
			return err
		}
	}
}

// dirtyBytes returns the size of the machine's pages that have not reached their disks.
func dirtyBytes() (int64, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, err
	}
	memory, err := proc.Meminfo()
	if err != nil {
		return 0, err
	}
	return int64(*memory.DirtyBytes + *memory.WritebackBytes), nil
}
