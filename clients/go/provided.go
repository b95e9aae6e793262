package grey

import (
	"encoding/json"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
)

const machineFile = "/etc/grey/context.json"

// providedContext is the file that a worker writes for its task, or an operator for all users of a machine.
type providedContext struct {
	Name      string   `json:"name"`
	Addresses []string `json:"addresses"`
	CA        string   `json:"ca"`
	Token     string   `json:"token"`
}

// providedFile is the file of the task or of the machine, or empty. chosen is the value of GREY_CONTEXT.
func providedFile(chosen string) (file string, isOfTask bool) {
	if chosen == "local" || (chosen == "" && os.Getenv("GREY_DATA") != "") {
		return "", false
	}
	if file := os.Getenv("GREY_TASK_CONTEXT"); file != "" && chosen == "" {
		return file, true
	}
	if file, isSet := os.LookupEnv("GREY_MACHINE_CONTEXT"); isSet {
		return file, false
	}
	if _, err := os.Lstat(machineFile); err != nil || runtime.GOOS == "windows" {
		return "", false
	}
	return machineFile, false
}

// providedOptions selects the cluster of the task or of the machine. It returns nil if neither applies.
func providedOptions() (*Options, error) {
	chosen := os.Getenv("GREY_CONTEXT")
	file, isOfTask := providedFile(chosen)
	if file == "" {
		return nil, nil
	}
	var found providedContext
	content, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(content, &found)
	}
	if err != nil {
		return nil, fmt.Errorf("grey: %s is not a context: %w", file, err)
	}
	if chosen != "" && chosen != found.Name {
		return nil, nil
	}
	options := Options{
		Address:          strings.Join(found.Addresses, ","),
		Token:            os.Getenv("GREY_TOKEN"),
		RootCertificates: []byte(found.CA),
		Tenant:           os.Getenv("GREY_TENANT"),
	}
	if options.Token == "" && isOfTask {
		options.Token = found.Token
	} else if options.Token == "" {
		options.Token, err = machineToken(found.Name)
	}
	return &options, err
}

// machineToken is the user's token for the context of the machine. Some tools hide or replace HOME.
func machineToken(name string) (string, error) {
	homes := []string{os.Getenv("HOME")}
	if account, err := user.LookupId(strconv.Itoa(os.Getuid())); err == nil {
		homes = append(homes, account.HomeDir)
	}
	for _, home := range homes {
		path := filepath.Join(home, ".config", "grey", name+".token")
		facts, err := os.Stat(path)
		if home == "" || err != nil {
			continue
		}
		if runtime.GOOS != "windows" && facts.Mode().Perm()&0o077 != 0 {
			return "", fmt.Errorf("grey: %s has a token, and other users can read or write it; chmod 600 it", path)
		}
		token, err := os.ReadFile(path)
		return string(token), err
	}
	return "", fmt.Errorf("grey: you have no token for %s, the cluster of this machine; run `grey login`, or ask the "+
		"operator for a token, and paste it into `grey context token`", name)
}
