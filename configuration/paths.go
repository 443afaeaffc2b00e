package configuration

import (
	"fmt"
	"regexp"
)

// CheckPath refuses a URL where a file or directory is expected: s3://bucket would
// otherwise be a local directory named "s3:". The error reads on after the name of the
// setting, and leaves out the rest of the URL, which may hold a password.
func CheckPath(path string) error {
	if scheme := regexp.MustCompile(`^\s*[A-Za-z][A-Za-z0-9+.-]*://`).FindString(path); scheme != "" {
		return fmt.Errorf("is a URL (%s...), and only local paths are supported: give a path on this machine, such as that of a mounted share", scheme)
	}
	return nil
}

// pathWarnings finds a URL that init of an older version wrote to the file as a local path.
func (c *Config) pathWarnings() []string {
	if !regexp.MustCompile(`/[a-z][a-z0-9]+:/`).MatchString(c.Backup.Directory) {
		return nil
	}
	return []string{fmt.Sprintf("backup.directory %s looks like a URL but is a local directory: nothing is uploaded", c.Backup.Directory)}
}
