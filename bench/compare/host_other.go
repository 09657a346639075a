//go:build !linux

package main

import (
	"errors"
	"os"
)

func evict(*os.File) error { return errors.New("cold reads are measured on Linux only") }

func congestion() string { return "" }
