package rest

// Validate returns an error unless New accepts the properties. No error contains a secret.
func Validate(properties map[string]string) error {
	_, err := parseSettings(properties)
	return err
}
