"""What the operator is told about a signal that has to wait for a stop or a start."""

from kafka_rolling_restart.model.broker import names
from kafka_rolling_restart.model.progress import Progress


def when_run_ends(progress: Progress) -> str:
    if progress.losing_data:
        verb = "is" if len(progress.losing_data) == 1 else "are"
        condition = f"{names(progress.losing_data)} {verb} stopped"
        if progress.coming_back:
            condition += " and the rest of the batch is back"
    elif len(progress.coming_back) > 1:
        condition = f"the {len(progress.coming_back)} stopped brokers are back"
    else:
        condition = "the stopped broker is back"
    return f"the run will exit once {condition}"


def describe_second_signal(progress: Progress) -> str:
    sentences = ["A second signal aborts the run immediately"]
    if progress.losing_data:
        if progress.coming_back:
            sentences.append(
                "The rest of the batch would stay DOWN until you or the guards start it"
            )
        sentences.append(
            f"Do NOT start {names(progress.losing_data)}, because that loses data. If you abort "
            "the run, you must complete that stop yourself"
        )
    else:
        down = "The stopped broker would stay DOWN until its host starts it"
        if len(progress.coming_back) > 1:
            down = "The stopped brokers would stay DOWN until their hosts start them"
        sentences.append(f"{down}, after 15 s or more")
        sentences.append("If there was a [no-guard] warning, you must start the broker yourself")
    return ". ".join(sentences)
