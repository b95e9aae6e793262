# Posts a failure on the main branch or a tag to the channel #grey-alerts, if the repository has the webhook's secret.
name: notify
on:
  workflow_call:
    secrets:
      webhook:
        required: false
permissions: {}
jobs:
  slack:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - name: Post to Slack
        if: env.WEBHOOK != ''
        run: |
          jq --null-input --arg text "$GITHUB_WORKFLOW failed on $GITHUB_REF_NAME: $RUN" '{text: $text}' |
            curl --silent --show-error --fail --max-time 20 --data-binary @- --header 'Content-Type: application/json' "$WEBHOOK"
        env:
          RUN: ${{ github.server_url }}/${{ github.repository }}/actions/runs/${{ github.run_id }}
          WEBHOOK: ${{ secrets.webhook }}
