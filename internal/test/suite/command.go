package suite

// CommandEnv returns environment variables for a test that starts hundreds of short Go processes. With one
// thread and fewer garbage collections, such a process needs about 30% less CPU time. A full run keeps Go's defaults.
func CommandEnv() []string {
	if Full() {
		return nil
	}
	return []string{"GOMAXPROCS=1", "GOGC=400"}
}
