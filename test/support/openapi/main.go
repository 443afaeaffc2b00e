// Command openapi prints the OpenAPI document of the admin API, without starting a node. With the
// argument "comments", run in the root of the repository, it writes api/openapi_comments.json instead.
package main

import (
	"fmt"
	"os"

	"github.com/mqcluster/mqcluster/api"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "openapi:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 0:
		document, err := api.OpenAPI()
		if err == nil {
			_, err = os.Stdout.Write(document)
		}
		return err
	case len(args) == 1 && args[0] == "comments":
		text, err := extractComments(".")
		if err != nil {
			return err
		}
		return os.WriteFile(commentsFile, text, 0o644)
	}
	return fmt.Errorf("unknown arguments %q: specify none, or comments", args)
}
