
// The server writes clock times in UTC. This converts them to the browser's time zone, also in parts that are refreshed.
{
  const two = (number) => String(number).padStart(2, "0");
  const clock = (time) => `${two(time.getHours())}:${two(time.getMinutes())}`;
  const day = (time) => `${time.getFullYear()}-${two(time.getMonth() + 1)}-${two(time.getDate())}`;
  const zone = new Intl.DateTimeFormat("en", { timeZoneName: "short" }).formatToParts()
    .find((part) => part.type === "timeZoneName").value;

  const textOf = ({ dataset }) => {
    if (dataset.clock) return clock(new Date(Number(dataset.clock)));
    if (!dataset.moment) return zone;
    const time = new Date(Number(dataset.moment));
    return `${day(time)} ${clock(time)}:${two(time.getSeconds())}`;
  };

  const convert = () => {
    for (const element of document.querySelectorAll("[data-clock], [data-moment], [data-zone]")) {
      const text = textOf(element);
      if (element.textContent !== text) element.textContent = text;
    }
  };

  convert();
  new MutationObserver(convert).observe(document.getElementById("main"), { childList: true, subtree: true });
}
