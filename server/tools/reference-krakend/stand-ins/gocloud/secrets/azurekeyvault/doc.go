// Package azurekeyvault is empty: see package secrets.
package azurekeyvault
